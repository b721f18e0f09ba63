package linkerd

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
)

const anchors = "LINKERD2_PROXY_IDENTITY_TRUST_ANCHORS"

// workload is an injected pod with what its proxy starts from.
type workload struct {
	pod                *corev1.Pod
	name, token, roots string
	key                *ecdsa.PrivateKey
	csr                []byte
}

// createPod creates a pod with a proxy as a native sidecar.
func (m *mesh) createPod(namespace, name, account string, roots corev1.EnvVar) *corev1.Pod {
	p := apiserver.NewPod(name, account, "node-1")
	p.Namespace = namespace
	roots.Name = anchors
	p.Spec.InitContainers = []corev1.Container{{
		Name: "linkerd-proxy", Image: "proxy", Env: append([]corev1.EnvVar{roots}, m.injected...),
		RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
	}}
	if m.adapt != nil {
		m.adapt(p)
	}
	return must(m.CreatePod(m.Context(), p))
}

// inject creates a pod as Linkerd's injector would, and the key and CSR that its proxy makes at start.
func (m *mesh) inject(name, account, roots string) *workload {
	w := &workload{
		pod: m.createPod(m.app, name, account, corev1.EnvVar{Value: roots}), name: m.name(m.app, account), roots: roots,
		key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)),
	}
	w.token = must(m.RequestToken(m.Context(), m.app, account, authn.TokenRequestSpec{
		Audiences:      []string{"identity.l5d.io"},
		BoundObjectRef: &authn.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: name, UID: w.pod.UID},
	}))
	w.csr = must(x509.CreateCertificateRequest(rand.Reader,
		&x509.CertificateRequest{Subject: pkix.Name{CommonName: w.name}, DNSNames: []string{w.name}}, w.key))
	return w
}

// controlPod creates a pod of Linkerd's control plane, whose proxy reads the ConfigMap.
func (m *mesh) controlPod(name string) *corev1.Pod {
	return m.createPod(m.control, name, name, corev1.EnvVar{ValueFrom: &corev1.EnvVarSource{
		ConfigMapKeyRef: &corev1.ConfigMapKeySelector{
			LocalObjectReference: corev1.LocalObjectReference{Name: names.LinkerdConfigMap}, Key: names.LinkerdKey,
		},
	}})
}

// setState reports the state of a pod's containers, as the kubelet would.
func (m *mesh) setState(p *corev1.Pod, phase corev1.PodPhase, state corev1.ContainerState) {
	pods := m.Client.CoreV1().Pods(p.Namespace)
	p = must(pods.Get(m.Context(), p.Name, metav1.GetOptions{}))
	p.Status.Phase = phase
	p.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "linkerd-proxy", State: state}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "app", State: state}}
	must(pods.UpdateStatus(m.Context(), p, metav1.UpdateOptions{}))
}

func (m *mesh) started(p *corev1.Pod, at time.Time) {
	m.setState(p, corev1.PodRunning,
		corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(at)}})
}

func (m *mesh) terminate(p *corev1.Pod) {
	m.setState(p, corev1.PodSucceeded, corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}})
}

func (w *workload) pool() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM([]byte(w.roots))
	return pool
}

// certify gets a certificate as a proxy does: on a new connection without ALPN, verifying both the server and the
// result against the roots that it started with.
func (m *mesh) certify(ctx context.Context, w *workload, server string) (*tls.Certificate, error) {
	dialer := &tls.Dialer{Config: &tls.Config{RootCAs: w.pool(), ServerName: m.name(m.control, "linkerd-identity")}}
	conn := must(grpc.NewClient(server, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", addr)
		})))
	defer conn.Close()
	r, err := identity.NewIdentityClient(conn).Certify(ctx,
		&identity.CertifyRequest{Identity: w.name, Token: []byte(w.token), CertificateSigningRequest: w.csr})
	if err != nil {
		return nil, err
	}
	c := &tls.Certificate{
		Certificate: slices.Insert(r.IntermediateCertificates, 0, r.LeafCertificate), PrivateKey: w.key,
		Leaf: must(x509.ParseCertificate(r.LeafCertificate)),
	}
	options := x509.VerifyOptions{DNSName: w.name, Roots: w.pool(), Intermediates: x509.NewCertPool()}
	for _, der := range c.Certificate[1:] {
		options.Intermediates.AddCert(must(x509.ParseCertificate(der)))
	}
	_, err = c.Leaf.Verify(options)
	return c, err
}

// proxy is a running proxy, real or not.
type proxy struct {
	*workload
	expiry func() time.Time // of the certificate that it has installed
	stop   func()
}

// standIn runs a proxy's identity loop against the newest replica.
func (m *mesh) standIn(w *workload) *proxy {
	ctx, cancel := context.WithCancel(m.Context())
	server := m.replicas[len(m.replicas)-1].linkerd
	var held atomic.Pointer[tls.Certificate]
	held.Store(must(m.certify(ctx, w, server)))
	expiry := func() time.Time { return held.Load().Leaf.NotAfter }
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(max(time.Until(expiry())*3/10, time.Second/2)):
			}
			if c, err := m.certify(ctx, w, server); err == nil {
				held.Store(c)
			}
		}
	}()
	return &proxy{w, expiry, cancel}
}

func podName(p *corev1.Pod) string { return fmt.Sprintf("pod %s/%s", p.Namespace, p.Name) }
