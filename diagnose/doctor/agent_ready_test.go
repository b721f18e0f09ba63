package doctor

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// servingAgent is a Workload API with one valid SVID.
type servingAgent struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	svid *workload.X509SVID
}

func (a servingAgent) FetchX509SVID(_ *workload.X509SVIDRequest, s workload.SpiffeWorkloadAPI_FetchX509SVIDServer) error {
	return s.Send(&workload.X509SVIDResponse{Svids: []*workload.X509SVID{a.svid}})
}

func TestASidecarThatServesButIsRefusedIsAFinding(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	leaf := pkitest.New(t, "web", root, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = []*url.URL{{Scheme: "spiffe", Host: "td", Path: "/web"}}
	})
	settings := new(agent.Settings)
	settings.Socket = filepath.Join(t.TempDir(), "s")
	g := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(g, servingAgent{svid: &workload.X509SVID{
		SpiffeId: "spiffe://td/web", X509Svid: leaf.Cert.Raw, Bundle: root.Cert.Raw,
		X509SvidKey: pkitest.Must(x509.MarshalPKCS8PrivateKey(leaf.Key)),
	}})
	go g.Serve(pkitest.Must(net.Listen("unix", settings.Socket)))
	defer g.Stop()
	readiness := func(code int) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/readyz" {
				http.Error(w, "Sync is refused", code)
			}
		}))
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	for metrics, want := range map[string]int{
		readiness(http.StatusServiceUnavailable): 1, readiness(http.StatusOK): 0, "127.0.0.1:0": 0,
	} {
		settings.Metrics = metrics
		e := &agentExam{agent: settings, exam: exam{now: time.Now()}}
		e.checkSocket(t.Context())
		if len(e.findings) != want || strings.Count(fmt.Sprint(e.findings), "Sync is refused") != want {
			t.Errorf("want %d findings, got %v", want, e.findings)
		}
	}
}
