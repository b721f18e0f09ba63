package why

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/mesh/meshwhy"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/server/adminflags"
)

// requestFlags are the flags that describe an HTTP request.
var requestFlags = []string{"method", "path", "host", "header", "claim"}

// callFlags describe a call from a pod to a service.
type callFlags struct {
	from, to        string
	request         policy.Request
	headers, claims []string
	tcp             bool
}

func (f *callFlags) add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.from, "from", "", "the client of a call, as NAMESPACE/POD, or with -n as POD or deployment/NAME")
	fs.StringVar(&f.to, "to", "", "what it calls, as [NAMESPACE/]SERVICE[:PORT], or HOST:PORT outside the mesh")
	fs.StringVar(&f.request.Method, "method", "GET", "HTTP method of the call")
	fs.StringVar(&f.request.Path, "path", "/", "HTTP path of the call")
	fs.StringVar(&f.request.Host, "host", "", "HTTP host of the call (default: the service's full name)")
	fs.StringArrayVar(&f.headers, "header", nil, "request header, as NAME: VALUE (repeatable)")
	fs.StringArrayVar(&f.claims, "claim", nil, "claim of the request's valid token, as NAME=VALUE (repeatable)")
	fs.BoolVar(&f.tcp, "tcp", false, "the call is not HTTP, on a port that declares no protocol")
}

// given reports whether the command line asks about a call.
func (f *callFlags) given(cmd *cobra.Command) bool {
	return slices.ContainsFunc(append([]string{"from", "to", "tcp"}, requestFlags...), cmd.Flags().Changed)
}

// call validates the flags, and returns the call's request and protocol. run adds its two ends.
func (f *callFlags) call(cmd *cobra.Command) (meshwhy.Call, error) {
	c := meshwhy.Call{Request: f.request}
	switch http := slices.ContainsFunc(requestFlags, cmd.Flags().Changed); {
	case f.from == "" || f.to == "":
		return c, errors.New("a call needs both --from NAMESPACE/POD and --to SERVICE")
	case http && f.tcp:
		return c, errors.New("--tcp cannot be combined with the flags of an HTTP request")
	case !strings.HasPrefix(f.request.Path, "/"):
		return c, errors.New("--path must start with /")
	case http:
		c.Protocol = policy.HTTP
	case f.tcp:
		c.Protocol = policy.TCP
	}
	if slices.ContainsFunc(f.claims, func(claim string) bool { return !strings.Contains(claim, "=") }) {
		return c, errors.New("--claim is not NAME=VALUE")
	}
	c.Request.Claims = explain.Claims(f.claims)
	c.Request.Headers = map[string][]string{}
	for _, h := range f.headers {
		name, value, ok := strings.Cut(h, ":")
		if name = strings.ToLower(strings.TrimSpace(name)); !ok || name == "" {
			return c, errors.New("--header is not NAME: VALUE") // its text may be a secret
		}
		c.Request.Headers[name] = append(c.Request.Headers[name], strings.TrimSpace(value))
	}
	return c, nil
}

// run asks every replica about the call, and prints the diagnosis. For a Deployment, it uses the first pod as the
// client.
func (f *callFlags) run(
	cmd *cobra.Command, server *adminflags.Flags, namespace, cluster, format string, extensions []why.Extension,
) error {
	c, err := f.call(cmd)
	if err != nil {
		return fmt.Errorf("why: %w", err)
	}
	from, err := why.SubjectOf(f.from, namespace, cluster)
	if from.Certificate {
		err = errors.New("--from names a pod or a Deployment, not a Certificate")
	} else if err == nil {
		c.Ends, err = meshwhy.ParseCall(from.Name, f.to, cluster)
	}
	if err != nil {
		return fmt.Errorf("why: %w", err)
	}
	ctx := cmd.Context()
	out := cmd.OutOrStdout()
	all, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return fmt.Errorf("why: %w", err)
	}
	defer all.Close()
	servers := &why.Inspector{Replicas: all, Extensions: extensions}
	if from.Deployment {
		group, pods, err := from.Members(ctx, all)
		if len(pods) == 0 {
			err = cmp.Or(err, errors.New(group+" has no pods"))
			return fmt.Errorf("why: %w", err)
		}
		c.Ends.Pod = path.Base(pods[0].GetPod())
	}
	report, err := meshwhy.RunCall(ctx, servers, c)
	if err != nil {
		return fmt.Errorf("why: %w", err)
	}
	if format != "json" {
		printReport(out, report.Report)
		fmt.Fprintln(out, "\nNot checked:")
		for _, what := range report.Unchecked {
			cli.Row(out, "- ", what)
		}
	} else if err := process.WriteJSON(out, report); err != nil {
		return err
	}
	return exitWith(report.Verdict)
}
