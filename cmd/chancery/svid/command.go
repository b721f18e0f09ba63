package svid

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/svidclient"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// fetchTimeout bounds `svid fetch`.
const fetchTimeout = 15 * time.Second

// reconnect replaces gRPC's default, which waits up to two minutes after a long outage of the agent.
var reconnect = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: time.Second, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 5 * time.Second},
	MinConnectTimeout: 20 * time.Second,
}

// Command returns `chancery svid`. If no socket is specified, it tries the given default sockets in order.
func Command(usual ...string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{Use: "svid", Short: "Fetch, list and mint SVIDs"}, listCommand(), mintCommand())
	f := flags{usual: usual}
	fetch := &cobra.Command{
		Use: "fetch [-- RELOAD-COMMAND...]", Short: "Print the caller's SVIDs and bundles once",
		Args: reloadArgs, PreRunE: f.check,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return f.fetch(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	watch := &cobra.Command{
		Use:   "watch [-- RELOAD-COMMAND...]",
		Short: "Print the caller's SVIDs and bundles at each renewal, until interrupted",
		Args:  reloadArgs, PreRunE: f.check,
		Example: "  chancery svid watch --id /web --jwt --audience https://api.example --write /run/web/jwt",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return process.Ended(cmd.Context(), f.watch(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	for _, sub := range []*cobra.Command{fetch, watch} {
		sub.Flags().Var(&f.verifier, "verifier", verifierUsage)
		sub.Flags().StringVar(&f.socket, "socket", "", "agent socket; default: $SPIFFE_ENDPOINT_SOCKET, else the "+
			"first that is listening of "+strings.Join(usual, ", "))
		sub.Flags().StringVarP(&f.format, "output", "o", "text",
			"text, json (watch: one object per line) or pem (includes the private key)")
		sub.Flags().StringVar(&f.write, "write", "",
			"also write the SVID, its key, the roots and the CRLs to this directory, as one atomic set; with --jwt, "+
				"the token and its key set")
		sub.Flags().StringVar(&f.id, "id", "",
			"use only the identity with this SPIFFE ID or path; without it, --write keeps the identity of the files, "+
				"or at first takes the only registered one")
		sub.Flags().StringVar(&f.hint, "hint", "", "use only the identity with this hint")
		sub.Flags().BoolVar(&f.federated, "federated", false,
			"add the roots or JWT keys of federated trust domains to the files or to -o pem")
		f.writeFlags.register(sub)
		cmd.AddCommand(sub)
	}
	f.addJWT(cmd, fetch, watch)
	return cmd
}

// flags holds the settings and the state of `svid fetch` and `svid watch`, which the CSI driver also runs.
type flags struct {
	verifier              verifierFlag
	usual                 []string // the default sockets
	socket, format, write string
	id, hint              string
	federated             bool
	writeFlags            writeFlags
	watching              bool // it runs until it is interrupted

	files        svidfiles.Config  // set by check
	latest       extras            // those of the current response
	tokenOrigins *delivery.Origins // of the latest response with JWT-SVIDs
	volume       *csi.Volume       // nil outside the CSI driver
	program      *csi.Program      // signals the volume's pod; nil outside the CSI driver
	crls         *csi.CRLs         // the CRLs that the volume has; nil if it has none
}

// check validates the flags before anything is fetched.
func (f *flags) check(cmd *cobra.Command, args []string) error {
	if err := process.CheckFormat(f.format, "text", "json", "pem"); err != nil {
		return err
	}
	return f.checkWrite(cmd, args)
}

// exportsKey reports whether the private key leaves this process.
func (f *flags) exportsKey() bool { return f.format == "pem" || f.write != "" }

// connect returns a client for JWT-SVIDs.
func (f *flags) connect(ctx context.Context) (*workloadapi.Client, string, error) {
	return newClient(f, func(addr string, options ...grpc.DialOption) (*workloadapi.Client, error) {
		return workloadapi.New(ctx, workloadapi.WithAddr(addr), workloadapi.WithDialOptions(options...))
	})
}

// connectX509 returns a client for X.509-SVIDs.
func (f *flags) connectX509() (*svidclient.Client, string, error) {
	return newClient(f, svidclient.New)
}

// newClient finds the socket and creates a client, which connects on first use.
func newClient[C any](f *flags, create func(string, ...grpc.DialOption) (*C, error)) (*C, string, error) {
	addr, from, err := f.address()
	if err != nil {
		return nil, "", err
	}
	client, err := create(addr, append(f.dialOptions(), grpc.WithConnectParams(reconnect),
		grpc.WithChainUnaryInterceptor(f.declareDirectory, f.readTokenOrigins),
		grpc.WithChainStreamInterceptor(f.declareKeyUse, f.declareUnpinned, f.latest.intercept))...)
	if err != nil {
		return nil, "", fmt.Errorf("%s: invalid agent address %q (example: unix:///run/chancery/agent.sock): %w",
			from, addr, err)
	}
	return client, addr, nil
}

// declareKeyUse is a stream interceptor that tells the agent what rotations must wait for. If the key is printed or
// written, they wait for this command's acknowledgment. Otherwise they wait only while this process runs.
func (f *flags) declareKeyUse(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	header := sds.HeaderKeysInMemory
	if f.exportsKey() {
		header = delivery.Header
	}
	if program := f.verifier.of(f.exportsKey()); program != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, sds.HeaderVerifier, program)
	}
	if f.volume != nil {
		ctx = metadata.AppendToOutgoingContext(ctx, delivery.SharedCRLsHeader, "true")
	}
	return next(metadata.AppendToOutgoingContext(f.withDirectory(ctx), header, "true"), desc, conn, method, opts...)
}

// address returns the agent's address and its source: the flag, the environment, or a default socket that is listening.
func (f *flags) address() (addr, from string, err error) {
	if f.socket != "" {
		if scheme, _, ok := strings.Cut(f.socket, "://"); ok && scheme != "unix" {
			return "", "", fmt.Errorf("invalid --socket %q: expected a path or unix://PATH", f.socket)
		}
		abs, err := filepath.Abs(strings.TrimPrefix(f.socket, "unix://"))
		if err != nil {
			return "", "", fmt.Errorf("--socket: %w", err)
		}
		return "unix://" + abs, "--socket", nil
	}
	if env, ok := workloadapi.GetDefaultAddress(); ok {
		return env, "$" + workloadapi.SocketEnv, nil
	}
	for _, path := range f.usual {
		if conn, err := net.DialTimeout("unix", path, time.Second); err == nil {
			conn.Close()
			return "unix://" + path, "default socket", nil
		}
	}
	return "", "", fmt.Errorf(
		"no agent is listening on %s; start one (for example with `chancery dev`) or specify its socket with "+
			"--socket", strings.Join(f.usual, " or "))
}

// explain adds a remedy to a Workload API error.
func explain(addr string, err error) error {
	message := rpc.Cause(err)
	switch {
	case status.Code(err) == codes.PermissionDenied:
		return fmt.Errorf("the agent on %s has no identity for this user (uid %d): %s", addr, os.Getuid(), message)
	case errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded:
		return fmt.Errorf("the agent on %s has no identity yet; see its log", addr)
	case status.Code(err) == codes.Unimplemented:
		return fmt.Errorf(
			"%s is not an agent socket: it does not serve the SPIFFE Workload API; see `socket` in the agent's "+
				"config (%s)", addr, message)
	case status.Code(err) == codes.Unavailable && strings.Contains(message, "SVID expired"):
		return fmt.Errorf("the agent on %s has no valid SVID: %s; see its log", addr, process.Printable(message))
	case status.Code(err) == codes.Unavailable:
		return fmt.Errorf("no agent is listening on %s; check the path and that the agent is running (%s)",
			addr, message)
	}
	return fmt.Errorf("querying the agent on %s: %w", addr, err)
}

// withDirectory names the directory of --write in a call. The agent then stops waiting for the directory's previous
// writer, whose files this process replaces. A process that also prints its key names none: replacing the files does
// not replace that copy.
func (f *flags) withDirectory(ctx context.Context) context.Context {
	path, err := filepath.Abs(f.write)
	if f.write == "" || f.format == "pem" || err != nil {
		return ctx
	}
	d := delivery.Directory{Path: path}
	if info, err := os.Stat(path); err == nil {
		if id, ok := sys.IDOf(info); ok {
			d.ID = fmt.Sprintf("%d:%d", id.Device, id.Inode)
		}
	}
	return delivery.WithDirectory(ctx, d)
}

// declareDirectory is a unary interceptor that adds the directory to acknowledgments.
func (f *flags) declareDirectory(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return next(f.withDirectory(ctx), method, request, reply, conn, opts...)
}

// declareUnpinned is a stream interceptor that names the directory of a watch, if nothing but its files selects their
// identity and a reboot removes them. The agent reports the writer while it could not choose again.
func (f *flags) declareUnpinned(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	path, err := filepath.Abs(f.write)
	if f.watching && f.write != "" && err == nil && f.id == "" && f.hint == "" && f.files.ChoosesAfterReboot() {
		ctx = metadata.AppendToOutgoingContext(ctx, delivery.UnpinnedHeader, path)
	}
	return next(ctx, desc, conn, method, opts...)
}

// readTokenOrigins is a unary interceptor that sets tokenOrigins, which go-spiffe's types lack.
func (f *flags) readTokenOrigins(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	next grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	tokens, ok := reply.(*workload.JWTSVIDResponse)
	if !ok {
		return next(ctx, method, request, reply, conn, opts...)
	}
	err := next(metadata.AppendToOutgoingContext(ctx, delivery.Header, "true"), method, request, reply, conn, opts...)
	f.tokenOrigins = delivery.OriginsOf(tokens)
	return err
}

const verifierUsage = "the program that uses the key and roots, such as openssl/3.5; rotations to new " +
	"algorithms wait for unknown ones"

// verifierFlag is the value of --verifier.
type verifierFlag string

// String implements pflag.Value.
func (v *verifierFlag) String() string { return string(*v) }

// Type implements pflag.Value.
func (v *verifierFlag) Type() string { return "string" }

// Set accepts a known program with its version, such as openssl/3.5.
func (v *verifierFlag) Set(s string) error {
	if *v = verifierFlag(verifiers.Parse(s).ID()); *v == "" {
		return errors.New(
			"expected envoy, go, openssl or another program in docs/integrations/verifiers.md, as PROGRAM/MAJOR.MINOR")
	}
	return nil
}

// of returns the program to declare to the agent. If the key stays in this process, no other program uses the SVID.
func (v verifierFlag) of(exportsKey bool) string {
	if v == "" && !exportsKey {
		return verifiers.Self().ID()
	}
	return string(v)
}
