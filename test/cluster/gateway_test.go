package cluster

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// testGateway sends HTTPS from the node through an injected nginx to a STRICT namespace, and renews the certificate.
func testGateway(n *node) {
	const edge = "kubectl -n edge "
	key := pkitest.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), Algorithm: "ES256"}}}
	keys := pkitest.Must(json.Marshal(set))
	signer := pkitest.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))
	token := pkitest.Must(jwt.Signed(signer).Claims(jwt.Claims{Issuer: "login", Subject: "customer"}).Serialize())
	certify := func(name string) {
		c := pkitest.New(n.T, name, nil)
		n.sh(fmt.Sprintf(edge+"create secret generic store-tls --type kubernetes.io/tls --from-literal 'tls.crt=%s' "+
			"--from-literal 'tls.key=%s' --dry-run=client -o yaml | "+edge+"apply -f -",
			certificateFor(c, name), pkitest.KeyPEM(c.Key)))
	}
	n.sh(fmt.Sprintf("sed 's|KEYS|%s|' %sgateway.yaml | kubectl apply -f -", keys, appsData))
	certify("first")
	n.sh(edge + "wait --for=condition=Available --timeout=4m deployment --all")
	n.sh("kubectl -n store wait --for=condition=Available --timeout=4m deployment --all")

	front := "https://" + n.sh(edge+"get service nginx -o jsonpath={.spec.clusterIP}")
	client := &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DialContext: n.dial, DisableKeepAlives: true, ForceAttemptHTTP2: true,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
	expect := func(path, token, want string) {
		process.Eventually(n, 4*time.Minute, want, func() error {
			request := pkitest.Must(http.NewRequest(http.MethodGet, front+path, nil))
			request.Header.Set("X-Forwarded-For", "198.51.100.7")
			if token != "" {
				request.Header.Set("Authorization", "Bearer "+token)
			}
			r, err := client.Do(request)
			if err != nil {
				return err
			}
			defer r.Body.Close()
			body, _ := io.ReadAll(r.Body)
			got := fmt.Sprintf("%s %d %s", r.TLS.PeerCertificates[0].Subject.CommonName, r.StatusCode, body)
			withoutMTLS := r.StatusCode == http.StatusOK && !strings.HasSuffix(got, "/ns/edge/sa/default")
			if !strings.HasPrefix(got, want) || withoutMTLS {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
	}
	expect("/", token, "first 200")
	expect("/", "", "first 403")
	expect("/", token[:strings.LastIndex(token, ".")+1]+strings.Repeat("A", 86), "first 401") // another signature
	expect("/admin", token, "first 403")
	n.await("kubectl chancery status 2>&1 || true", "trusts no X-Forwarded-For")
	n.await("kubectl chancery status -o json || true", "store-tls expires at") // so the sidecar has taken over renewals

	// The node now counts as a proxy in front. The new label also makes the kubelet update the volume.
	certify("second")
	n.sh(edge + "label pod -l app=nginx chancery.dev/trusted-proxies=1")
	expect("/admin", token, "second 200")
	n.sh("kubectl delete namespace edge store --timeout=4m")
}

// certificateFor returns a server's certificate for a CA's own key, as PEM.
func certificateFor(c *pkitest.CA, name string) []byte {
	return certificateUntil(c, name, time.Now().Add(time.Hour))
}

func certificateUntil(c *pkitest.CA, name string, notAfter time.Time) []byte {
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotAfter: notAfter}
	der := pkitest.Must(x509.CreateCertificate(rand.Reader, leaf, c.Cert, c.Key.Public(), c.Key))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
