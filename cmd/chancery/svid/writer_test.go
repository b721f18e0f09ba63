package svid

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// offering is an agent that offers both kinds of SVID for a list of IDs, and records the acknowledgments.
type offering struct {
	freshTokens
	delivery.UnimplementedDeliveryServer
	socket string

	mu      sync.Mutex
	ids     []string
	origins *delivery.Origins // set before the first offer
	version int               // the receipt, and the serial of each SVID
	changed chan struct{}
	acks    []string // the errors of those for the latest response
}

func newOffering(t *testing.T) *offering {
	dir := pkitest.Must(os.MkdirTemp("", "svid")) // short enough for a socket
	o := &offering{freshTokens: freshTokens{t: t}, socket: dir + "/agent.sock", changed: make(chan struct{})}
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	workload.RegisterSpiffeWorkloadAPIServer(server, o)
	delivery.RegisterDeliveryServer(server, o)
	go server.Serve(pkitest.Must(net.Listen("unix", o.socket)))
	t.Cleanup(func() { server.Stop(); os.RemoveAll(dir) })
	return o
}

// offer issues new SVIDs for IDs without their scheme, and returns how held describes the first.
func (o *offering) offer(ids ...string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ids = ids
	o.version++
	o.acks = nil
	close(o.changed)
	o.changed = make(chan struct{})
	return fmt.Sprint(ids[0], " ", o.version)
}

func (o *offering) current() (ids []string, version int, changed <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.ids, o.version, o.changed
}

func (o *offering) FetchX509SVID(
	_ *workload.X509SVIDRequest, stream workload.SpiffeWorkloadAPI_FetchX509SVIDServer,
) error {
	root := pkitest.New(o.t, "root", nil)
	for {
		ids, version, changed := o.current()
		r := new(workload.X509SVIDResponse)
		for _, id := range ids {
			leaf := pkitest.New(o.t, "leaf", root, func(s *pkitest.Spec) {
				s.IsCA = false
				s.KeyUsage = x509.KeyUsageDigitalSignature
				s.SerialNumber.SetInt64(int64(version))
				s.URIs = []*url.URL{pkitest.Must(url.Parse("spiffe://" + id))}
			})
			r.Svids = append(r.Svids, &workload.X509SVID{
				SpiffeId: "spiffe://" + id, X509Svid: leaf.Cert.Raw, Bundle: root.Cert.Raw,
				X509SvidKey: pkitest.Must(x509.MarshalPKCS8PrivateKey(leaf.Key)),
			})
		}
		details := &delivery.DeliveryDetails{Receipt: fmt.Sprint(version), PodUid: "pod", Origins: o.origins}
		pkitest.Must(0, delivery.Attach(r, details))
		if err := stream.Send(r); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return nil
		}
	}
}

func (o *offering) FetchJWTSVID(_ context.Context, q *workload.JWTSVIDRequest) (*workload.JWTSVIDResponse, error) {
	ids, version, _ := o.current()
	r := new(workload.JWTSVIDResponse)
	for _, id := range ids {
		token := tokentest.Sign(o.t, "p256", "own", jose.ES256, map[string]any{
			"sub": "spiffe://" + id, "aud": q.GetAudience(), "exp": time.Now().Add(4 * time.Second).Unix(),
			"jti": fmt.Sprint(version),
		})
		r.Svids = append(r.Svids, &workload.JWTSVID{SpiffeId: "spiffe://" + id, Svid: token})
	}
	return r, delivery.Attach(r, &delivery.DeliveryDetails{Origins: o.origins})
}

func (o *offering) Acknowledge(
	_ context.Context, r *delivery.AcknowledgeRequest,
) (*delivery.AcknowledgeResponse, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if r.GetReceipt() == fmt.Sprint(o.version) {
		o.acks = append(o.acks, r.GetError())
	}
	return new(delivery.AcknowledgeResponse), nil
}

// awaitAck waits until the latest response is rejected with a text, or accepted if that is empty.
func (o *offering) awaitAck(text string) {
	o.t.Helper()
	wait.Until(o.t, fmt.Sprintf("an acknowledgment has the error %q", text), func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return slices.ContainsFunc(o.acks, func(e string) bool {
			return e == text || (text != "" && strings.Contains(e, text))
		})
	})
}

// watch runs `svid watch` until the test ends.
func (o *offering) watch(args ...string) {
	done := make(chan error)
	go func() {
		done <- runSVID(o.t.Context(), io.Discard, append([]string{"watch", "--socket", o.socket}, args...)...)
	}()
	o.t.Cleanup(func() { <-done })
}

// held returns the ID and the version of the SVID in a directory.
func held(dir string) string {
	if token, err := os.ReadFile(dir + "/jwt_svid.token"); err == nil {
		var claims map[string]any
		pkitest.Must(0, oidc.UnverifiedClaims(string(token), &claims))
		return strings.TrimPrefix(fmt.Sprint(claims["sub"], " ", claims["jti"]), "spiffe://")
	}
	data, _ := os.ReadFile(dir + "/svid.pem")
	chain, err := trust.ParseCertificates(data)
	if err != nil {
		return ""
	}
	return strings.TrimPrefix(fmt.Sprint(chain[0].URIs[0], " ", chain[0].SerialNumber), "spiffe://")
}

func awaitHeld(t *testing.T, dir, want string) {
	t.Helper()
	wait.Until(t, "the files have "+want, func() bool { return held(dir) == want })
}

func TestEachRunOfAWriterKeepsTheFirstIdentity(t *testing.T) {
	for _, kind := range []string{"", "--jwt --audience a "} {
		o := newOffering(t)
		dir := filepath.Join(t.TempDir(), "files")
		for _, step := range []struct{ offered, flags, want, failure string }{
			{"old/web old/db", "", "old/web 1", ""},
			{"old/db old/web", "", "old/web 2", ""},
			{"old/db", "", "old/web 2", "the agent now offers only /db"},
			{"new/db new/web", "", "new/web 4", ""}, // after a migration
			{"new/web new/db", "--id /db", "new/db 5", ""},
			{"new/web new/db", "", "new/db 6", ""},
		} {
			o.offer(strings.Fields(step.offered)...)
			args := append(strings.Fields("fetch "+kind+step.flags), "--socket", o.socket, "--write", dir)
			err := runSVID(t.Context(), io.Discard, args...)
			failed := err != nil && strings.Contains(err.Error(), step.failure)
			if held(dir) != step.want || failed != (step.failure != "") {
				t.Errorf("%s%+v: the files have %s; %v", kind, step, held(dir), err)
			}
		}
	}
}

func TestFetchPutsOnlyAnObviousIdentityIntoANewDirectory(t *testing.T) {
	several := &delivery.Origins{Registered: []string{"/web", "/db"}}
	machine := &delivery.Origins{Machine: "/vm"}
	for _, kind := range []string{"", "--jwt --audience a "} {
		for _, c := range []struct {
			origins                       *delivery.Origins
			offered, flags, want, failure string
		}{
			{machine, "old/vm", "", "old/vm 1", ""},
			{machine, "old/vm", "--key-mode 640", "", "create a registration"},
			{machine, "old/vm", "--key-mode 640 --id /vm", "old/vm 1", ""},
			{several, "old/web old/db", "", "", "pass --id with one of /web, /db"},
			{several, "old/web old/db", "--id /db", "old/db 1", ""},
		} {
			o := newOffering(t)
			o.origins = c.origins
			o.offer(strings.Fields(c.offered)...)
			dir := filepath.Join(t.TempDir(), "files")
			args := append(strings.Fields("fetch "+kind+c.flags), "--socket", o.socket, "--write", dir)
			err := runSVID(t.Context(), io.Discard, args...)
			failed := err != nil && strings.Contains(err.Error(), c.failure)
			if held(dir) != c.want || failed != (c.failure != "") {
				t.Errorf("%s%+v: the files have %s; %v", kind, c, held(dir), err)
			}
		}
	}
}

func TestAWatchReportsItsWithdrawnIdentityAndTakesNoOther(t *testing.T) {
	o := newOffering(t)
	dir := t.TempDir()
	first := o.offer("old/web", "old/db")
	o.watch("--write", dir)
	o.awaitAck("")
	o.offer("old/db")
	o.awaitAck("the files have the identity /web")
	if held(dir) != first {
		t.Errorf("the files have %s", held(dir))
	}
	o.offer("new/db", "new/web")
	awaitHeld(t, dir, "new/web 3")
	o.awaitAck("")
}

// The reload fails once. It then hangs until the file "go" exists.
func TestAHangingReloadStopsNoSVIDsAndStaysReported(t *testing.T) {
	t.Chdir(t.TempDir())
	o := newOffering(t)
	o.offer("old/web")
	script := `mkdir $0.failed && exit 1; touch $0.hangs; until test -e go; do sleep 0.1; done`
	o.watch("--write", "tls", "--reload-timeout", "1h", "--", "sh", "-c", script, "tls")
	o.watch("--write", "jwt", "--jwt", "--audience", "a", "--reload-timeout", "1h", "--", "sh", "-c", script, "jwt")
	wait.Until(t, "both reloads hang", func() bool { return len(pkitest.Must(filepath.Glob("*.hangs"))) == 2 })
	for range 2 {
		latest := o.offer("old/web")
		awaitHeld(t, "tls", latest)
		awaitHeld(t, "jwt", latest)
		o.awaitAck("the reload failed")
	}
	pkitest.Must(0, os.WriteFile("go", nil, 0o600))
	o.awaitAck("")
}
