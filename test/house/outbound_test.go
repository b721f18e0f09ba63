package house

import (
	"go/ast"
	"regexp"
	"testing"
)

// dials matches what opens a connection, or creates a client that does.
var dials = regexp.MustCompile(`^(http\.(Transport|DefaultClient|DefaultTransport|Get|Head|Post|PostForm)|` +
	`grpc\.(NewClient|Dial|DialContext)|(net|tls)\.Dial.*|network\.(Dial|DirectDialer|GRPCDialer))$`)

// proxied matches the parts of internal/network that honor the proxy variables.
var proxied = regexp.MustCompile(`^network\.(Dialer|NewDialer|ProxyFor|DialFunc)$`)

// Reasons for connecting without the proxy.
const (
	localSocket = "a Unix socket"
	ownHost     = "a listener on its own host or in its own pod"
	metadata    = "a cloud's metadata service, whose credentials a proxy must not see"
	clientGo    = "client-go honors the proxy variables itself"
)

// direct lists the files that connect without a network.Dialer.
var direct = map[string]string{
	"mesh/cmd/proxy/certificates.go":  localSocket,
	"mesh/cmd/proxy/drain.go":         ownHost,
	"cmd/chancery/svid/command.go":    localSocket,
	"api/delivery/volume.go":          localSocket,
	"agent/csi/report.go":             localSocket,
	"admin/client/dial.go":            "its callers supply the dialer",
	"admin/client/socket.go":          localSocket,
	"admin/client/with.go":            localSocket,
	"server/adminapi/remote/relay.go": "other replicas, at addresses that no config names for NO_PROXY",
	"trust/tlsprobe/probe.go":         ownHost,
	"diagnose/doctor/agent.go":        ownHost,
	"spire/spireapi/spireapi.go":      localSocket,
	"kube/config.go":                  clientGo,
	"machine/proof/imds.go":           metadata,
	"machine/proof/tokens.go":         metadata,
	"machine/tpm/device.go":           localSocket,
	"machine/selector/engine.go":      localSocket,
	"mesh/capture/request.go":         localSocket,
	"mesh/capture/verify_linux.go":    ownHost,
	"mesh/capture/source_linux.go":    ownHost,
	"mesh/capture/apply_other.go":     ownHost,
	"mesh/inject/probe/probe.go":      ownHost,
	"internal/process/systemd.go":     localSocket,
	"sds/svidclient/client.go":        localSocket,
	"sds/socket/listen.go":            localSocket,
	"trust/mtls/watch.go":             localSocket,
}

var notProduct = regexp.MustCompile(`_test\.go$|test/|^examples/|^internal/network/`)

func TestClientsHonorTheProxy(t *testing.T) {
	found := map[string]bool{}
	for _, f := range sources(t, repository) {
		if notProduct.MatchString(f.path) {
			continue
		}
		var first string
		usesProxy := false
		for n := range ast.Preorder(f.File) {
			if s, ok := n.(*ast.SelectorExpr); ok {
				if x, ok := s.X.(*ast.Ident); ok {
					name := x.Name + "." + s.Sel.Name
					usesProxy = usesProxy || proxied.MatchString(name)
					if first == "" && dials.MatchString(name) {
						first = name
					}
				}
			}
		}
		found[f.path] = first != "" && !usesProxy
		if found[f.path] && direct[f.path] == "" {
			t.Errorf("%s uses %s; connect through a network.Dialer, or list the file in direct", f.path, first)
		}
	}
	for path := range direct {
		if !found[path] {
			t.Errorf("%s is listed in direct, but does not connect directly", path)
		}
	}
}
