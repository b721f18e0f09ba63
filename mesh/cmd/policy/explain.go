package policy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/workloads"
)

// explainFlags holds the flags of explain.
type explainFlags struct {
	source  SourceFlags
	chosen  Chosen
	keys    Keys
	format  string
	call    assert.Call
	to      string
	headers []string
	jwt     string
	claims  []string
	plain   bool
	tcp     bool
	ztunnel bool
	request bool // one of requestFlags was given
}

// requestFlags are the flags that describe an HTTP request.
var requestFlags = []string{"method", "path", "host", "header", "jwt", "claim"}

func explainCommand() *cobra.Command {
	q := new(explainFlags)
	cmd := &cobra.Command{
		Use: "explain --from ID|--plaintext --to NAMESPACE/WORKLOAD:PORT " +
			"-f FILE...|--kubeconfig FILE|-c FILE|--admin ADDRESS",
		Short: "Explain why a request or connection is allowed or denied", Args: cli.NoArgs,
		Long: "Evaluates one request as the workload's proxy would. Prints the decision, the policy and rule that " +
			"made it, and\nevery other rule tried, with the field that did not match. --from is a SPIFFE ID, or " +
			"NAMESPACE/ACCOUNT in the\nlocal trust domain.\n\n" +
			"A token (--jwt) is verified with the RequestAuthentication's inline keys and those from --jwks. This " +
			"command\nfetches no keys, and missing keys are an error. --claim simulates a validly signed, unexpired " +
			"token.\n\n" +
			"Exits with 0 whatever the decision; in scripts, use `chancery policy test`.",
		Example: "  chancery policy explain -f policies/ -f workloads.yaml --from default/curl --to foo/httpbin:8000 " +
			"--method GET --path /headers",
		RunE: func(cmd *cobra.Command, _ []string) error { return q.run(cmd) },
	}
	q.source.Add(cmd)
	q.chosen.Add(cmd)
	q.keys.Add(cmd)
	AddFormat(cmd, &q.format)
	fs := cmd.Flags()
	fs.StringVar(&q.call.From, "from", "",
		"the caller: a SPIFFE ID, NAMESPACE/ACCOUNT, a Linkerd DNS identity, or tls (no certificate)")
	fs.BoolVar(&q.plain, "plaintext", false, "the caller has no identity (instead of --from)")
	fs.StringVar(&q.to, "to", "", "the target, as NAMESPACE/WORKLOAD:PORT, with the port that the workload listens on")
	fs.StringVar(&q.call.Method, "method", "GET", "request method")
	fs.StringVar(&q.call.Path, "path", "/", "request path, including the query string")
	fs.StringVar(&q.call.Host, "host", "", "request host (default: WORKLOAD.NAMESPACE)")
	fs.StringVar(&q.call.Service, "service", "",
		"the waypoint's Service that is called, as [NAMESPACE/]NAME (default: the one that --host names)")
	fs.StringArrayVar(&q.headers, "header", nil, "request header, as NAME: VALUE (repeatable)")
	fs.StringVar(&q.jwt, "jwt", "", "file with a JWT to send where the workload expects it; - is standard input")
	fs.StringArrayVar(&q.claims, "claim", nil,
		"claim of a simulated valid token, as NAME=VALUE, such as iss=https://accounts.example; repeat a name "+
			"for a list")
	fs.StringVar(&q.call.SourceIP, "source-ip", "", "IP address of the direct peer")
	fs.StringVar(&q.call.RemoteIP, "remote-ip", "", "IP address of the client behind proxies (default: --source-ip)")
	fs.StringVar(&q.call.DestinationIP, "destination-ip", "", "IP address of the workload")
	fs.StringVar(&q.call.SNI, "sni", "", "TLS server name (SNI)")
	fs.StringVar(&q.call.External, "external", "", "answer of the CUSTOM policy's provider: allow or deny")
	fs.BoolVar(&q.tcp, "tcp", false, "evaluate a TCP connection through Envoy instead of an HTTP request")
	fs.BoolVar(&q.ztunnel, "ztunnel", false, "evaluate a connection as ztunnel sees it")
	fs.BoolVar(&q.call.Linkerd, "linkerd", false, "evaluate as Linkerd's proxy instead of Envoy")
	for _, other := range []string{"ztunnel", "jwt", "claim"} {
		cmd.MarkFlagsMutuallyExclusive("linkerd", other)
	}
	completeFlag(cmd, "external", "allow", "deny")
	completeFlag(cmd, "method", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")
	return cmd
}

func (q *explainFlags) run(cmd *cobra.Command) error {
	if err := q.check(cmd.Flags().Changed); err != nil {
		return fmt.Errorf("policy explain: %w", err)
	}
	in, err := q.keys.load(cmd.Context(), &q.source)
	if err != nil {
		return fmt.Errorf("policy explain: %w", err)
	}
	question, err := q.question(in, cmd.InOrStdin())
	if err != nil {
		return fmt.Errorf("policy explain: %w", err)
	}
	if q.call.Linkerd && q.source.Kubeconfig != "" && q.source.LinkerdConfig == "" {
		in.remarks.notes = append(in.remarks.notes,
			"Linkerd's own default policy and networks were not read; ask the server instead, "+
				"or give them in --linkerd-config")
	}
	question.Notes = in.remarks.notes
	x := explain.Decision(*question)
	return cli.Print(cmd.OutOrStdout(), q.format, x, func(out io.Writer) { printExplanation(out, x) })
}

// check validates the flags before anything is read.
func (q *explainFlags) check(given func(string) bool) error {
	switch {
	case q.plain && q.call.From != "":
		return fmt.Errorf("--plaintext and --from are mutually exclusive")
	case q.plain:
		q.call.From = assert.Plaintext
	case q.call.From == "":
		return fmt.Errorf("no caller given; use --from with a SPIFFE ID or NAMESPACE/ACCOUNT, or --plaintext")
	}
	if q.to == "" {
		return fmt.Errorf("--to is required; give NAMESPACE/WORKLOAD:PORT")
	}
	if q.tcp && q.ztunnel {
		return fmt.Errorf("--tcp and --ztunnel are mutually exclusive")
	}
	if q.call.External != "" && q.call.External != "allow" && q.call.External != "deny" {
		return fmt.Errorf("invalid --external %q; it should be allow or deny", q.call.External)
	}
	for _, flag := range requestFlags {
		q.request = q.request || given(flag)
		if given(flag) && (q.tcp || q.ztunnel) {
			return fmt.Errorf("a connection has no request: --%s cannot be used with --tcp or --ztunnel", flag)
		}
	}
	if q.call.Method == "" {
		return fmt.Errorf("--method is empty; it should be a method such as GET")
	}
	switch {
	case q.tcp:
		q.call.Protocol = string(policy.TCP)
	case q.ztunnel:
		q.call.Protocol = string(policy.Ztunnel)
	}
	if !strings.HasPrefix(q.call.Path, "/") && q.call.Path != "*" {
		return fmt.Errorf("--path %q should start with /", q.call.Path)
	}
	if q.jwt != "" && len(q.claims) > 0 {
		return fmt.Errorf(
			"--jwt and --claim are mutually exclusive; --jwt is a complete token, --claim simulates a valid one")
	}
	for _, c := range q.claims {
		if name, _, ok := strings.Cut(c, "="); !ok || name == "" {
			return fmt.Errorf("--claim %q should be NAME=VALUE", name)
		}
	}
	q.call.Headers = map[string]assert.Strings{}
	for _, h := range q.headers {
		name, value, ok := strings.Cut(h, ":")
		if name = strings.ToLower(strings.TrimSpace(name)); !ok || name == "" {
			return fmt.Errorf(
				"--header %q should be NAME: VALUE, with no colon in the name; for :method, :path and :authority use "+
					"--method, --path and --host", name)
		}
		q.call.Headers[name] = append(q.call.Headers[name], strings.TrimSpace(value))
	}
	return nil
}

// question returns what the flags ask, with its token verified.
func (q *explainFlags) question(in *Input, stdin io.Reader) (*explain.Question, error) {
	own, err := in.settings.ownDomain()
	if err != nil {
		return nil, err
	}
	name, port, err := workloads.ParsePort(q.to)
	if err != nil {
		return nil, fmt.Errorf("--to: %w", err)
	}
	one, err := q.chosen.Find(in, name)
	if err != nil {
		return nil, err
	}
	e, err := in.attach().effective(one)
	if err != nil {
		return nil, err
	}
	query, err := q.call.Query(own, one, port)
	if err != nil {
		return nil, flagError(err)
	}
	token, err := q.token(stdin)
	if err != nil {
		return nil, err
	}
	if q.request && query.Request == nil {
		return nil, fmt.Errorf("port %d of %s is tcp, which has no requests: omit --%s",
			port, one, strings.Join(requestFlags, ", --"))
	}
	query, err = assert.Present(e.Set(), query, explain.Claims(q.claims), token, time.Now())
	if _, keyless := errors.AsType[*assert.KeylessError](err); keyless {
		return nil, Keyless(err, "--jwks %s=FILE, or simulate a valid token with --claim")
	} else if err != nil {
		return nil, fmt.Errorf("--jwt: %w", err)
	}
	return &explain.Question{To: q.to, Workload: one, Policies: e, Query: query,
		Token: q.jwt != "" || len(q.claims) > 0, AnyProtocol: !q.request, Parser: in.settings.Parser()}, nil
}

// flagError replaces the assertion field in an error with the flag of the same name.
func flagError(err error) error {
	flags := strings.NewReplacer("sourceIP:", "source-ip:", "remoteIP:", "remote-ip:",
		"destinationIP:", "destination-ip:")
	return errors.New("--" + flags.Replace(err.Error()))
}

// maxToken bounds a token, in bytes.
const maxToken = 64 << 10

// token reads the token from a file, which keeps it out of process listings.
func (q *explainFlags) token(stdin io.Reader) (string, error) {
	if q.jwt == "" {
		return "", nil
	}
	in := stdin
	if q.jwt != "-" {
		f, err := infile.Open(q.jwt)
		if err != nil {
			return "", fmt.Errorf("--jwt: expected a file that contains the token, not the token itself: %w",
				withoutName(err))
		}
		defer f.Close()
		in = f
	}
	data, err := infile.ReadAll("the token", in, maxToken)
	if err == nil {
		data, err = infile.UTF8(data)
	}
	if err != nil {
		return "", fmt.Errorf("--jwt: %w", err)
	}
	return strings.TrimSpace(string(data)), nil
}

// withoutName removes the file name from an error, because the user may have passed a token instead.
func withoutName(err error) error {
	if e, ok := err.(*os.PathError); ok {
		return e.Err
	}
	return err
}
