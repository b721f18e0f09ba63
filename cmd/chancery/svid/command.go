package svid

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/sds"
)

// fetchTimeout bounds `svid fetch`.
const fetchTimeout = 15 * time.Second

// Command returns `chancery svid`. If no socket is specified, it tries the given default sockets in order.
func Command(usual ...string) *cobra.Command {
	cmd := &cobra.Command{Use: "svid", Short: "Fetch X.509-SVIDs from an agent's SPIFFE Workload API", Args: cli.Group,
		RunE: cli.Help}
	f := flags{usual: usual}
	fetch := &cobra.Command{
		Use: "fetch", Short: "Print the caller's SVIDs and bundles once", Args: cli.NoArgs, PreRunE: f.check,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.fetch(cmd.Context(), cmd.OutOrStdout()) },
	}
	watch := &cobra.Command{
		Use: "watch", Short: "Print the caller's SVIDs and bundles at each renewal, until interrupted",
		Args: cli.NoArgs, PreRunE: f.check,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return process.Ended(cmd.Context(), f.watch(cmd.Context(), cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	for _, sub := range []*cobra.Command{fetch, watch} {
		sub.Flags().StringVar(&f.socket, "socket", "",
			"agent socket; default: $SPIFFE_ENDPOINT_SOCKET, else the first that is listening of "+strings.Join(usual,
				", "))
		sub.Flags().StringVarP(&f.format, "output", "o", "text",
			"text, json (watch: one object per line) or pem (includes the private key)")
		sub.Flags().StringVar(&f.write, "write", "",
			"also write svid.pem, svid_key.pem, bundle.pem and crl.pem (empty without CRLs) to this directory, "+
				"atomically, with mode 0600")
		cmd.AddCommand(sub)
	}
	return cmd
}

type flags struct {
	usual                 []string
	socket, format, write string

	crls crls // of the current response
}

// check validates the flags before anything is fetched.
func (f *flags) check(*cobra.Command, []string) error {
	return process.CheckFormat(f.format, "text", "json", "pem")
}

func (f *flags) fetch(ctx context.Context, out io.Writer) error {
	client, addr, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	got, err := client.FetchX509Context(ctx)
	if err != nil {
		return explain(addr, err)
	}
	return f.show(out, got, false)
}

func (f *flags) watch(ctx context.Context, out, stderr io.Writer) error {
	client, addr, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	err = client.WatchX509Context(ctx, &watcher{f, out, stderr, addr})
	if ctx.Err() != nil {
		return nil // an interrupt is the normal way to stop watching
	}
	return explain(addr, err)
}

// watcher prints each update.
type watcher struct {
	flags  *flags
	out    io.Writer
	stderr io.Writer
	addr   string
}

// OnX509ContextUpdate implements workloadapi.X509ContextWatcher.
func (w *watcher) OnX509ContextUpdate(c *workloadapi.X509Context) {
	if err := w.flags.show(w.out, c, true); err != nil {
		fmt.Fprintf(w.stderr, "chancery: %v\n", err)
	}
}

// OnX509ContextWatchError implements workloadapi.X509ContextWatcher. The client retries by itself.
func (w *watcher) OnX509ContextWatchError(err error) {
	if status.Code(err) != codes.Canceled {
		fmt.Fprintf(w.stderr, "chancery: %v; retrying\n", explain(w.addr, err))
	}
}

// connect finds the socket and creates a client, which connects on first use.
func (f *flags) connect(ctx context.Context) (*workloadapi.Client, string, error) {
	addr, from, err := f.address()
	if err != nil {
		return nil, "", err
	}
	client, err := workloadapi.New(ctx, workloadapi.WithAddr(addr),
		workloadapi.WithDialOptions(grpc.WithChainStreamInterceptor(f.declareKeyUse, f.crls.intercept)))
	if err != nil {
		return nil, "", fmt.Errorf("%s: invalid agent address %q (example: unix:///run/chancery/agent.sock): %w",
			from, addr, err)
	}
	return client, addr, nil
}

// declareKeyUse tells the agent if the key is neither printed nor written, so that no rotation waits for this process.
func (f *flags) declareKeyUse(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	if f.format != "pem" && f.write == "" {
		ctx = metadata.AppendToOutgoingContext(ctx, sds.HeaderKeysInMemory, "true")
	}
	return next(ctx, desc, conn, method, opts...)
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
	message := status.Convert(err).Message()
	switch {
	case status.Code(err) == codes.PermissionDenied:
		return fmt.Errorf("the agent on %s has no identity for this user (uid %d): %s", addr, os.Getuid(), message)
	case errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded:
		return fmt.Errorf("the agent on %s has no identity yet; see its log", addr)
	case status.Code(err) == codes.Unimplemented:
		return fmt.Errorf(
			"%s is not an agent socket: it does not serve the SPIFFE Workload API; see `socket` in the agent's "+
				"config (%s)", addr, message)
	case status.Code(err) == codes.Unavailable:
		return fmt.Errorf("no agent is listening on %s; check the path and that the agent is running (%s)",
			addr, message)
	}
	return fmt.Errorf("querying the agent on %s: %w", addr, err)
}
