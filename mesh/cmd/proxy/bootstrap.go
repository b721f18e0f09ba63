package proxy

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/ads"
)

// maxSocketPath is the longest path of a Unix socket on Linux.
const maxSocketPath = 107

type bootstrapFlags struct {
	socket, out, admin, ready string
	ips, inbound, outbound    []string // --pod-ip, --inbound and --outbound
	certificates              []string // --https-cert-dir
	proxy                     ads.Proxy
}

func bootstrapCommand(defaultSocket string) *cobra.Command {
	b := new(bootstrapFlags)
	cmd := &cobra.Command{
		Use: "bootstrap", Short: "Write the bootstrap of an Envoy that the agent configures", Args: cli.NoArgs,
		Long: "Writes the JSON file to start a stock Envoy with: envoy -c FILE. The proxy expects captured traffic\n" +
			"on ports 15001 and 15006. With --inbound or --outbound it has only those listeners, without capture.",
		Example: "  chancery proxy bootstrap --out envoy.json\n" +
			"  chancery proxy bootstrap --inbound 8443=8080 --outbound 5432=shop/db:5432 --out envoy.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.Prefix("proxy bootstrap", b.run(cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	f := cmd.Flags()
	f.StringVar(&b.socket, "socket", defaultSocket, "the agent's socket, as Envoy sees it")
	f.StringVar(&b.out, "out", "", "file to write (default: standard output)")
	f.StringSliceVar(&b.ips, "pod-ip", nil, "the workload's addresses (default: those of the network interfaces)")
	f.StringArrayVar(&b.inbound, "inbound", nil,
		"[IP:]PORT=APP_PORT[/http|http2|tcp]: accept clients for the application on 127.0.0.1; repeatable")
	f.StringArrayVar(&b.outbound, "outbound", nil,
		"[IP:]PORT=NAMESPACE/NAME:PORT: lead to a service, by default from 127.0.0.1; repeatable")
	f.StringVar(&b.admin, "envoy-admin", "",
		"[IP:]PORT or ./SOCKET of Envoy's admin interface, or off (default: 127.0.0.1:15000, or a socket with\n"+
			"--inbound or --outbound)")
	f.StringVar(&b.ready, "ready", strconv.Itoa(ads.ReadyPort), "[IP:]PORT of /healthz/ready, or off")
	f.BoolVar(&b.proxy.Federated, "federated", false, "accept clients of federated trust domains; no CRLs are checked")
	f.BoolVar(&b.proxy.NoAccessLog, "no-access-log", false, "write no access log")
	b.addAccessLogFlag(f)
	f.BoolVar(&b.proxy.Metrics, "metrics", false, "serve counters by peer identity at /metrics, on the --ready address")
	addCertificateFlag(f, &b.certificates)
	f.BoolVar(&b.proxy.Waypoint, "waypoint", false, "be a waypoint behind ztunnel, without capture")
	for _, other := range []string{"inbound", "outbound", "federated", "metrics", "https-cert-dir"} {
		cmd.MarkFlagsMutuallyExclusive("waypoint", other)
	}
	return cmd
}

func (b *bootstrapFlags) addAccessLogFlag(f *pflag.FlagSet) {
	f.StringVar(&b.proxy.AccessLog, "access-log", "",
		"all (the default), or exceptions for only refusals, failures, plaintext and audits")
}

// run validates the flags, completes b.proxy from them, and writes the bootstrap.
func (b *bootstrapFlags) run(stdout, stderr io.Writer) (err error) {
	p := &b.proxy
	if err := mesh.CheckAccessLog(p.AccessLog); err != nil {
		return fmt.Errorf("--access-log %w", err)
	}
	p.IPs, err = parseAll("--pod-ip", b.ips, parseIP)
	if err != nil {
		return err
	}
	if len(p.IPs) == 0 {
		p.IPs, err = interfaceIPs()
		if err != nil {
			return fmt.Errorf("listing this host's addresses: %w; use --pod-ip", err)
		}
	}
	p.Inbound, err = parseAll("--inbound", b.inbound, ads.ParseInbound)
	if err != nil {
		return err
	}
	p.Outbound, err = parseAll("--outbound", b.outbound, ads.ParseOutbound)
	if err != nil {
		return err
	}
	p.Ready, err = optionalListener("--ready", b.ready, netip.IPv4Unspecified())
	if err != nil {
		return err
	}
	if b.socket == "" {
		return errors.New("--socket is empty")
	}
	socket, err := socketPath("--socket", b.socket)
	if err != nil {
		return err
	}
	admin, err := b.adminInterface(socket)
	if err != nil {
		return err
	}
	if p.Metrics && (!p.Ready.IsValid() || admin == ads.Admin{}) {
		return errors.New("--metrics needs --ready, where they are served, and --envoy-admin, where they are read")
	}
	p.Certificates, err = b.writeCertificateSources(stderr)
	if err != nil {
		return fmt.Errorf("--https-cert-dir: %w", err)
	}
	text, err := p.Bootstrap(socket, admin)
	if err != nil {
		return err
	}
	if b.out == "" || b.out == "-" {
		_, err = stdout.Write(text)
		return err
	}
	return sys.WriteFile(b.out, text, 0o644) // it holds no secret, and Envoy runs as another user
}

// adminInterface returns the value of --envoy-admin, or its default. agent is the agent's socket.
func (b *bootstrapFlags) adminInterface(agent string) (admin ads.Admin, err error) {
	switch listeners := slices.Concat(b.inbound, b.outbound); {
	case strings.Contains(b.admin, "/"):
		admin.Socket, err = socketPath("--envoy-admin", b.admin)
	case b.admin == "" && len(listeners) > 0:
		// A proxy that captures traffic has a network namespace of its own, but this one shares its loopback interface
		// with all users of a machine. The socket's directory is one that Envoy can write as any user, even in a
		// read-only container. Its name tells the proxies of a machine apart, and is the same at each run.
		dir := "/dev/shm"
		if runtime.GOOS != "linux" {
			dir = "/tmp"
		}
		sum := sha256.Sum256(fmt.Append(nil, agent, b.ips, listeners))
		admin.Socket = fmt.Sprintf("%s/chancery-envoy-%x.sock", dir, sum[:6])
	default:
		admin.Port, err = optionalListener("--envoy-admin", cmp.Or(b.admin, strconv.Itoa(ads.AdminPort)),
			netip.MustParseAddr("127.0.0.1"))
	}
	return admin, err
}

// socketPath returns the absolute path of the Unix socket that a flag names.
func socketPath(flag, path string) (string, error) {
	path, err := filepath.Abs(path)
	if err == nil && len(path) > maxSocketPath {
		err = fmt.Errorf("the path has %d bytes; the limit is %d", len(path), maxSocketPath)
	}
	return path, cli.Prefix(flag, err)
}

func parseAll[T any](flag string, values []string, parse func(string) (T, error)) ([]T, error) {
	return collect.TryMap(values, func(s string) (T, error) {
		v, err := parse(s)
		return v, cli.Prefix(fmt.Sprintf("%s %.100q", flag, s), err)
	})
}

func parseIP(s string) (netip.Addr, error) {
	ip, err := netip.ParseAddr(s)
	if err != nil {
		return ip, errors.New("not an IP address")
	}
	return ip.Unmap(), nil
}

// optionalListener parses [IP:]PORT. For "off" it returns the zero address.
func optionalListener(flag, s string, defaultIP netip.Addr) (netip.AddrPort, error) {
	if s == "off" {
		return netip.AddrPort{}, nil
	}
	a, err := ads.ParseListen(s, defaultIP)
	return a, cli.Prefix(flag, err)
}

// interfaceIPs returns the global unicast addresses of this host's interfaces.
func interfaceIPs() (ips []netip.Addr, _ error) {
	all, err := net.InterfaceAddrs()
	for _, a := range all {
		// Capture adds ::6 to the loopback interface.
		p, err := netip.ParsePrefix(a.String())
		if err == nil && p.Addr().IsGlobalUnicast() && p.Addr().String() != "::6" {
			ips = append(ips, p.Addr())
		}
	}
	return ips, err
}
