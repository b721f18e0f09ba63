package standalone

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"regexp"
	"sync"
	"testing"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestTheCALinksNothingOfTheMesh(t *testing.T) {
	out, err := exec.Command("go", "list", "-test", "-deps", ".").Output()
	if err != nil {
		t.Fatal(err)
	}
	linked := func(dirs string) []string {
		return regexp.MustCompile(`(?m)^github.com/chancery-project/chancery/(`+dirs+`)(/.*)?$`).FindAllString(string(out), -1)
	}
	if linked("server") == nil || linked("agent") == nil {
		t.Fatalf("the list lacks the server or the agent:\n%s", out)
	}
	if mesh := linked("mesh|policy"); mesh != nil {
		t.Errorf("the CA links %v", mesh)
	}
}

func TestTheCAIssuesOverSDSAndRotatesItsRoot(t *testing.T) {
	world.Run(t, func(w *world.World) {
		ca := startCA(w)
		pod := ca.NewPod("web", "shop/web")
		pod.Workloads[0].Exit() // the proxy is the only consumer
		pod.Start()
		p := new(proxy)
		w.Background(func(ctx context.Context) error { return p.follow(ctx, pod) })
		w.Within(time.Minute, p.verify)
		oldRoot := p.root()

		defer w.Always(p.verify)()
		admin := func(call func(chanceryv1.AdminClient) error) (err error) {
			ca.Replicas[1].Do(func() {
				conn := pkitest.Must(client.Dial(w.T.Context(), ca.Replicas[1].AdminSocket()))
				defer conn.Close()
				err = call(chanceryv1.NewAdminClient(conn))
			})
			return err
		}
		w.Check(admin(func(c chanceryv1.AdminClient) error {
			_, err := c.StartRotation(w.T.Context(), &chanceryv1.StartRotationRequest{Kind: "root", Reason: "now"})
			return err
		}))
		w.Within(time.Hour, func() error {
			return admin(func(c chanceryv1.AdminClient) error {
				status, err := c.GetRotation(w.T.Context(), new(chanceryv1.GetRotationRequest))
				if past := status.GetPast(); err == nil && (len(past) != 1 || past[0].GetOutcome() != "done") {
					return fmt.Errorf("the rotation is not done: %v", status)
				}
				return err
			})
		})
		if root := p.root(); root == nil || root.Equal(oldRoot) {
			w.T.Error("the proxy does not trust the new root alone")
		}
	})
}

// startCA starts three replicas without extensions.
func startCA(w *world.World) *world.CA {
	w.Serve = func(ctx context.Context, r *world.Replica, listening func()) error {
		settings, err := server.Load(r.ConfigFile(), nil)
		if err != nil {
			return err
		}
		running, err := server.Open(ctx, settings, r.Logger)
		if err != nil {
			return err
		}
		defer running.Close()
		if _, _, err := running.Listen(); err != nil {
			return err
		}
		listening()
		return running.Run(ctx, func() {})
	}
	ca := w.NewCA("ca", "cluster.local", 3)
	settings := pkitest.Must(server.Load(ca.Replicas[0].WriteConfig(), nil))
	var err error
	ca.Replicas[0].Do(func() { err = server.Init(w.T.Context(), settings, io.Discard) })
	w.Check(err)
	for _, r := range ca.Replicas {
		w.Check(r.Start())
	}
	return ca
}

// proxy is a client of SDS that acknowledges every response, as Envoy does.
type proxy struct {
	mu           sync.Mutex
	chain, roots []*x509.Certificate
}

// follow takes the secrets of a pod's agent until ctx is canceled.
func (p *proxy) follow(ctx context.Context, pod *world.Agent) error {
	conn, err := grpc.NewClient("passthrough:///agent", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return pod.Dial(ctx, "unix", pod.Socket())
		}))
	if err != nil {
		return err
	}
	defer conn.Close()
	request := &discoveryv3.DiscoveryRequest{
		TypeUrl:       "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
		ResourceNames: []string{"default", "ROOTCA"},
	}
	stream, err := secretv3.NewSecretDiscoveryServiceClient(conn).StreamSecrets(ctx, grpc.WaitForReady(true))
	for err == nil {
		var response *discoveryv3.DiscoveryResponse
		if err = stream.Send(request); err == nil {
			response, err = stream.Recv()
		}
		if err == nil {
			err = p.take(response)
			request.VersionInfo = response.GetVersionInfo()
			request.ResponseNonce = response.GetNonce()
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (p *proxy) take(response *discoveryv3.DiscoveryResponse) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, resource := range response.GetResources() {
		secret := new(tlsv3.Secret)
		err := resource.UnmarshalTo(secret)
		if svid := secret.GetTlsCertificate(); svid != nil {
			p.chain, err = trust.ParseCertificates(svid.GetCertificateChain().GetInlineBytes())
		} else if err == nil {
			p.roots, err = trust.ParseCertificates(secret.GetValidationContext().GetTrustedCa().GetInlineBytes())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// verify returns an error unless the proxy has its pod's SVID, and roots that accept it.
func (p *proxy) verify() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.chain == nil {
		return errors.New("the proxy has no SVID")
	}
	if id := p.chain[0].URIs[0].String(); id != "spiffe://cluster.local/ns/shop/sa/web" {
		return fmt.Errorf("the proxy is %s", id)
	}
	pool := func(all []*x509.Certificate) *x509.CertPool {
		pool := x509.NewCertPool()
		for _, c := range all {
			pool.AddCert(c)
		}
		return pool
	}
	_, err := p.chain[0].Verify(x509.VerifyOptions{Roots: pool(p.roots), Intermediates: pool(p.chain[1:])})
	return err
}

// root returns the proxy's root, or nil unless it has exactly one.
func (p *proxy) root() *x509.Certificate {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.roots) != 1 {
		return nil
	}
	return p.roots[0]
}
