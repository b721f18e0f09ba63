package kubeauth

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	certificatesv1 "k8s.io/api/certificates/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// cluster is a real API server, and an Authenticator whose clock only the test moves.
type cluster struct {
	*testing.T
	api      *apiserver.Server
	auth     *Authenticator
	now      time.Time
	sessions int
}

func (c *cluster) must(_ any, err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// grant binds a group to a verb. Any verb also lets it create sessions.
func (c *cluster) grant(group, verb string) {
	meta := metav1.ObjectMeta{Name: group}
	rbac := c.api.Client.RbacV1()
	c.must(rbac.ClusterRoles().Create(c.Context(), &rbacv1.ClusterRole{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{
		{APIGroups: []string{roles.RBACGroup}, Resources: []string{roles.RBACResource}, Verbs: []string{verb}},
		{APIGroups: []string{certificatesv1.GroupName}, Resources: []string{"*"}, Verbs: []string{"create"}},
	}}, metav1.CreateOptions{}))
	c.must(rbac.ClusterRoleBindings().Create(c.Context(), &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: group},
		Subjects: []rbacv1.Subject{{Kind: "Group", Name: group}},
	}, metav1.CreateOptions{}))
}

func sessionNumber(n int) string { return fmt.Sprintf("%s%032x", roles.SessionPrefix, n) }

func peerOf(chain []*x509.Certificate, sessions ...string) access.Peer {
	return access.Peer{Chain: chain, Metadata: metadata.MD{roles.SessionHeader: sessions}}
}

// session creates a session as a user, whose request claims to be from another.
func (c *cluster) session(user, group, signer string) access.Peer {
	config := pkitest.Must(kube.Config(c.api.AdminKubeconfig))
	config.Impersonate = rest.ImpersonationConfig{UserName: user, Groups: []string{group}}
	key := pkitest.NewKey()
	der := pkitest.Must(x509.CreateCertificateRequest(rand.Reader, new(x509.CertificateRequest), key))
	c.sessions++
	request := &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{Name: sessionNumber(c.sessions)},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			SignerName: signer, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageClientAuth},
			Request:  pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
			Username: "forged", Groups: []string{"system:masters"},
		},
	}
	requests := kubernetes.NewForConfigOrDie(config).CertificatesV1().CertificateSigningRequests()
	process.Eventually(c, process.Timeout, "RBAC has the binding", func() error {
		_, err := requests.Create(c.Context(), request, metav1.CreateOptions{})
		return err
	})
	leaf := &x509.Certificate{
		PublicKey: key.Public(), RawSubjectPublicKeyInfo: pkitest.Must(x509.MarshalPKIXPublicKey(key.Public())),
	}
	return peerOf([]*x509.Certificate{leaf}, request.Name)
}

// outcome returns a caller's name and role, or the reason for its refusal.
func (c *cluster) outcome(p access.Peer) string {
	caller, err := c.auth.Authenticate(c.Context(), p)
	if r, ok := errors.AsType[*access.Refusal](err); ok {
		return r.Reason
	} else if err != nil {
		return err.Error()
	}
	return caller.Name + " " + caller.Role.String()
}

func (c *cluster) want(p access.Peer, want string) {
	c.Helper()
	if got := c.outcome(p); got != want {
		c.Errorf("got %q, want %q", got, want)
	}
}

// hanging is a transport to an API server that does not answer.
type hanging struct{}

func (hanging) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestAuthenticator(t *testing.T) {
	c := &cluster{T: t, api: apiserver.Start(t, "")}
	c.auth = New(pkitest.Must(kube.Connect(c.api.AdminKubeconfig)))
	c.auth.Now = func() time.Time { return c.now }
	c.grant("admins", roles.VerbAdmin)
	c.grant("viewers", roles.VerbView)
	c.grant("readers", "get")
	alice := c.session("alice", "admins", roles.SessionSigner)
	victor := c.session("victor", "viewers", roles.SessionSigner)
	reader := c.session("rita", "readers", roles.SessionSigner)
	other := c.session("alice", "admins", "example.com/other")
	leaving := c.session("alice", "admins", roles.SessionSigner)
	start := time.Now()

	t.Log("the user is the session's creator, and the caller must have its key")
	c.now = start.Add(-2 * maxSkew)
	c.want(alice, "admin_not_yet_valid")
	c.now = start
	c.want(alice, "kubernetes:alice admin")
	c.want(leaving, "kubernetes:alice admin")
	c.want(victor, "kubernetes:victor viewer")
	c.want(reader, "kubernetes:rita none")
	c.want(other, "admin_wrong_signer")
	c.want(peerOf(victor.Chain, sessionNumber(1)), "admin_wrong_key")
	c.want(peerOf(nil, sessionNumber(1)), "admin_wrong_key")
	c.want(peerOf(alice.Chain), access.ErrNoCredential.Error())
	for _, names := range [][]string{{sessionNumber(99)}, {"../nodes"}, {sessionNumber(1), sessionNumber(1)}} {
		c.want(peerOf(alice.Chain, names...), "admin_unknown_session")
	}

	t.Log("a removed binding or session is noticed after 2 s")
	c.must(nil, c.api.Client.RbacV1().ClusterRoleBindings().Delete(t.Context(), "viewers", metav1.DeleteOptions{}))
	c.must(nil, c.api.Client.CertificatesV1().CertificateSigningRequests().Delete(t.Context(),
		sessionNumber(c.sessions), metav1.DeleteOptions{}))
	process.Eventually(t, process.Timeout, "RBAC has lost the binding", func() error {
		user := certificatesv1.CertificateSigningRequestSpec{Username: "victor", Groups: []string{"viewers"}}
		if allowed, err := c.auth.reviewer.allowed(t.Context(), user, roles.VerbView); allowed || err != nil {
			return fmt.Errorf("allowed: %t, %v", allowed, err)
		}
		return nil
	})
	c.now = start.Add(2 * time.Second)
	c.want(victor, "kubernetes:victor none")
	c.want(leaving, "admin_unknown_session")

	t.Log("unknown sessions are rate-limited, but lock out no admin at work")
	c.auth.limit.AllowN(c.now, int(c.auth.limit.TokensAt(c.now)))
	c.want(peerOf(alice.Chain, sessionNumber(99)), "admin_rate_limited")
	c.want(alice, "kubernetes:alice admin")

	t.Log("a cached role does not outlast its session")
	created := pkitest.Must(c.api.Client.CertificatesV1().CertificateSigningRequests().Get(t.Context(),
		sessionNumber(1), metav1.GetOptions{})).CreationTimestamp
	c.now = created.Add(roles.SessionLifetime - time.Second)
	c.want(alice, "kubernetes:alice admin")
	c.now = c.now.Add(time.Second)
	c.want(alice, "admin_expired")

	t.Log("nobody is admitted while the API server refuses the server, or does not answer")
	c.now = start
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	c.must(nil, c.api.WriteKubeconfig(kubeconfig, &clientcmdapi.AuthInfo{Token: "invalid"}))
	c.auth = New(pkitest.Must(kube.Connect(kubeconfig)))
	c.want(alice, "admin_api_unavailable")
	c.auth.reviewer.requests.Client = &http.Client{Transport: new(hanging)}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	_, err := c.auth.Authenticate(ctx, alice)
	if r, ok := errors.AsType[*access.Refusal](err); !ok || !r.Temporary || !strings.Contains(r.Message, "deadline") {
		t.Errorf("got %v", err)
	}
}
