package mesh

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
)

// statusJSON is -o json. Fields may be added but never changed.
type statusJSON struct {
	Synced        bool          `json:"synced"`
	Services      uint32        `json:"services"`
	Endpoints     uint32        `json:"endpoints"`
	MTLSEndpoints uint32        `json:"mtlsEndpoints"`
	Passthrough   bool          `json:"passthrough"`
	SourceErrors  []string      `json:"sourceErrors,omitempty"`
	Invalid       []invalidJSON `json:"invalid,omitempty"`
	Omitted       uint32        `json:"omitted,omitempty"`
	Warnings      []string      `json:"warnings,omitempty"`
	globalJSON
}

type invalidJSON struct {
	Kind      string   `json:"kind"`
	Namespace string   `json:"namespace,omitempty"`
	Name      string   `json:"name"`
	Source    string   `json:"source"`
	Errors    []string `json:"errors"`
	LastGood  bool     `json:"lastGood"`
	Closed    bool     `json:"closed,omitempty"`
	// Effect is set for a valid object that is over a limit or in conflict.
	Effect string `json:"effect,omitempty"`
}

func statusCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "status", Short: "Show the size of the service registry, its failing sources and its invalid objects",
		Long: "Exits with 1 if the registry has not synced, a source fails, or an object is invalid, over a limit " +
			"or in conflict.",
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			q := new(chanceryv1.GetMeshStatusRequest)
			resp, err := call(cmd.Context(), &o.Server, chanceryv1.MeshClient.GetMeshStatus, q)
			if err == nil {
				err = statusOf(resp).write(cmd.OutOrStdout(), o.Format)
			}
			return cli.Prefix("mesh status", err)
		},
	})
}

func statusOf(r *chanceryv1.GetMeshStatusResponse) *statusJSON {
	s := &statusJSON{
		Synced: r.GetSynced(), Services: r.GetServices(), Endpoints: r.GetEndpoints(),
		MTLSEndpoints: r.GetMtlsEndpoints(), Passthrough: r.GetPassthrough(), SourceErrors: r.GetSourceErrors(),
		Omitted: r.GetInvalidOmitted(), Warnings: r.GetWarnings(), globalJSON: globalOf(r),
	}
	for _, o := range r.GetInvalid() {
		s.Invalid = append(s.Invalid, invalidJSON{
			o.GetKind(), o.GetNamespace(), o.GetName(), o.GetSource(), o.GetErrors(), o.GetLastGood(),
			o.GetClosed(), o.GetEffect(),
		})
	}
	return s
}

// write prints the status, and returns an error if it has problems.
func (s *statusJSON) write(out io.Writer, format string) error {
	if err := cli.Print(out, format, s, s.print); err != nil {
		return err
	}
	if !s.Synced || len(s.SourceErrors)+len(s.Invalid) > 0 {
		return errors.New("the registry has problems")
	}
	return nil
}

func (s *statusJSON) print(out io.Writer) {
	for _, why := range s.SourceErrors {
		cli.Line(out, "error: %s", why)
	}
	for _, o := range s.Invalid {
		state := "invalid"
		effect := "it is ignored"
		switch {
		case o.Effect != "" && o.Closed:
			state = "closed"
			effect = o.Effect
		case o.Effect != "":
			state = "conflict"
			effect = o.Effect
		case o.LastGood:
			effect = "its last valid version stays in effect"
		case o.Closed:
			effect = "the traffic that it targets is closed"
		}
		name := strings.TrimPrefix(o.Namespace+"/"+o.Name, "/")
		cli.Line(out, "%s: %s %s (%s): %s; %s", state, o.Kind, name, o.Source, strings.Join(o.Errors, "; "), effect)
	}
	if s.Omitted > 0 {
		cli.Line(out, "and %s", text.Count(s.Omitted, "more invalid object"))
	}
	for _, why := range s.Warnings {
		cli.Line(out, "warning: %s", why)
	}
	if !s.Synced {
		cli.Line(out, "not synced: proxies keep the configuration that they have")
		return
	}
	passthrough := map[bool]string{true: "on", false: "off"}[s.Passthrough]
	if slices.ContainsFunc(s.Warnings, func(w string) bool {
		return strings.HasPrefix(w, enforcement.Plain(enforcement.Passthrough.Name))
	}) {
		passthrough += ", except as warned above"
	}
	cli.Line(out, "%d services with %s, %d of them with mTLS; passthrough is %s", s.Services,
		text.Count(s.Endpoints, "endpoint"), s.MTLSEndpoints, passthrough)
	s.printGlobal(out)
}
