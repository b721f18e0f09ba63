package policy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/server/adminflags"
)

func statusCommand(devAdmin string) *cobra.Command {
	var server adminflags.Flags
	var format string
	cmd := &cobra.Command{
		Use:   "status [NAMESPACE[/NAME]] [-c FILE|--admin ADDRESS]",
		Short: "Show the status of each policy on the running servers",
		Args:  cli.MaybeOneArg,
		Long: "Prints each policy object: whether it is accepted, which workloads it selects, which proxies enforce " +
			"it\nand which do not, and its errors and warnings. Exits with 1 if an object is invalid or has an " +
			"unresolved\nreference, a proxy rejects its compiled configuration, a source cannot be read, or\n" +
			"the named object does not exist. Every replica that answers is counted; the output names the others.",
		RunE: func(cmd *cobra.Command, args []string) error {
			q := &chanceryv1.ListPoliciesRequest{}
			if len(args) == 1 {
				q.Namespace, q.Name, _ = strings.Cut(args[0], "/")
			}
			return cli.Prefix("policy status", runStatus(cmd.Context(), &server, q, format, cmd.OutOrStdout()))
		},
	}
	server.Dev = devAdmin
	server.Add(cmd)
	AddFormat(cmd, &format)
	return cmd
}

func runStatus(
	ctx context.Context, server *adminflags.Flags, q *chanceryv1.ListPoliciesRequest, format string, out io.Writer,
) error {
	all, err := fetchStatus(ctx, server, q)
	if err != nil {
		return err
	}
	if err := showStatus(out, format, all); err != nil {
		return err
	}
	return missing(q, all)
}

// missing returns an error if an object that was requested by name does not exist.
func missing(q *chanceryv1.ListPoliciesRequest, all *listJSON) error {
	if q.GetName() == "" || len(all.Policies) > 0 {
		return nil
	}
	return fmt.Errorf("the server has no policy %s/%s; omit the name to list all policies",
		q.GetNamespace(), q.GetName())
}

// JSON output. Fields may be added but never changed. doc.go lists them all.

// listJSON is the result of `policy status`, and its JSON output. Fields may be added but never changed. doc.go lists
// them all.
type listJSON struct {
	Policies   []policyJSON `json:"policies"`
	Omitted    uint64       `json:"omitted,omitempty"`
	Failure    []string     `json:"trouble,omitempty"`
	Warnings   []string     `json:"warnings,omitempty"`
	Generation uint64       `json:"generation"`
	Unknown    []string     `json:"unknown,omitempty"`
}

type policyJSON struct {
	policy.Status
	Enforcement  enforcement.Shares `json:"enforcement,omitempty"`
	Agents       uint32             `json:"agents"`
	Acknowledged uint32             `json:"acknowledged"`
	Rejections   []rejectionJSON    `json:"rejections,omitempty"`
}

type rejectionJSON struct {
	Resource   string `json:"resource"`
	Consumer   string `json:"consumer,omitempty"`
	Why        string `json:"why"`
	Generation uint64 `json:"generation"`
}

// showStatus prints the statuses, and returns an error if any has a problem that should fail the command.
func showStatus(out io.Writer, format string, all *listJSON) error {
	invalid := collect.Count(all.Policies, func(p policyJSON) bool { return !p.Accepted })
	rejected := collect.Count(all.Policies, func(p policyJSON) bool { return len(p.Rejections) > 0 })
	unresolved := collect.Count(all.Policies, func(p policyJSON) bool { return len(p.Unresolved) > 0 })
	if err := cli.Print(out, format, all, func(out io.Writer) { printStatus(out, all) }); err != nil {
		return err
	}
	switch {
	case invalid > 0 && rejected > 0:
		return fmt.Errorf("%s invalid, and proxies reject %d", text.Phrase(invalid, "object is", "objects are"),
			rejected)
	case invalid > 0:
		return fmt.Errorf("%s invalid", text.Phrase(invalid, "object is", "objects are"))
	case rejected > 0:
		return fmt.Errorf("proxies reject %s", text.Count(rejected, "object"))
	case len(all.Failure) > 0:
		return errors.New("some policy sources cannot be read; their last known policies remain in effect")
	case unresolved > 0:
		return fmt.Errorf("%s unresolved references", text.Phrase(unresolved, "object has", "objects have"))
	}
	return nil
}

func printStatus(out io.Writer, all *listJSON) {
	line := Printer{Out: out}.Line
	if len(all.Policies) == 0 {
		line("no policies")
	}
	for i := range all.Policies {
		p := &all.Policies[i]
		line("%s: %s (%s)", p.Ref, state(p), p.Source)
		if len(p.Examples) > 0 {
			line("  selects %s", text.Sample(p.Examples, p.Attached))
		}
		for _, share := range p.Enforcement {
			line("  %s", share)
		}
		for _, e := range p.Errors {
			line("  error: %s", e)
		}
		for _, u := range p.Unresolved {
			line("  unresolved: %s", u)
		}
		for _, w := range p.Warnings {
			if !slices.ContainsFunc(p.Enforcement, func(s enforcement.Share) bool {
				return s.Warning() == w.Message && w.Field == "" // it is printed above
			}) {
				line("  warning: %s", w)
			}
		}
		for _, r := range p.Rejections {
			line("  rejected by %s: %s", r.Consumer, strings.TrimPrefix(r.Resource+": "+r.Why, ": "))
		}
	}
	if all.Omitted > 0 {
		line("and %d more", all.Omitted)
	}
	for _, t := range all.Failure {
		line("problem: %s", t)
	}
	for _, w := range all.Warnings {
		line("warning: %s", w)
	}
	for _, what := range all.Unknown {
		line("unknown: %s", what)
	}
}

// onlyGrants reports whether an object is a Linkerd authorization or authentication.
func onlyGrants(r policy.Ref) bool {
	return r.Group == linkerd.Group && r.Kind != linkerd.KindServer && r.Kind != linkerd.KindHTTPRoute
}

// state summarizes an object's status.
func state(p *policyJSON) string {
	var s string
	switch {
	case !p.Accepted && p.LastGood:
		s = "INVALID, last valid version in effect"
	case p.Ignored:
		s = "INVALID, ignored"
	case !p.Accepted && onlyGrants(p.Ref):
		s = "INVALID, grants nothing"
	case !p.Accepted:
		s = "INVALID, denies all traffic to its target"
	default:
		s = "accepted"
	}
	if len(p.Unresolved) > 0 {
		s += ", UNRESOLVED"
	}
	s += ", " + text.Count(p.Attached, "workload")
	if p.Agents > 0 {
		// A node agent counts once for each of its workloads.
		s += fmt.Sprintf(", applied by %d of %s", p.Acknowledged, text.Count(p.Agents, "connected workload"))
	}
	if n := p.Enforcement.Where(enforcement.Verdict.Open).Total().Workloads; n > 0 {
		s += fmt.Sprintf(", NOT ENFORCED for %d", n)
	}
	if len(p.Rejections) > 0 {
		s += ", REJECTED"
	}
	return s
}
