package cluster

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// testEgress renews a client certificate in a Secret, for a server on the node. A Sidecar closes the direct way there.
func testEgress(n *node) {
	ip := n.sh("kubectl get nodes -o jsonpath={.items[0].status.addresses[0].address}")
	partner := &httptest.Server{
		TLS: &tls.Config{ClientAuth: tls.RequireAnyClientCert},
		Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Connection", "close")
			fmt.Fprint(w, "hello, ", r.TLS.PeerCertificates[0].Subject.CommonName)
		})},
	}
	n.check(n.inside(func() (err error) {
		partner.Listener, err = net.Listen("tcp", ip+":9444")
		return err
	}))
	partner.StartTLS() // as example.com
	defer partner.Close()
	renew := func(name string) {
		c := pkitest.New(n.T, name, nil)
		n.sh(fmt.Sprintf(apps+"create secret generic partner --from-literal 'ca.crt=%s' --from-literal 'tls.crt=%s' "+
			"--from-literal 'tls.key=%s' --dry-run=client -o yaml | "+apps+"apply -f -",
			pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: partner.Certificate().Raw}),
			certificateFor(c, name), pkitest.KeyPEM(c.Key)))
	}
	renew("first")
	n.sh("sed s/NODE/" + ip + "/ " + appsData + "egress.yaml | " + apps + "apply --warnings-as-errors -f -")
	fetch := inPod("buyer", `timeout 60 wget -qO- --header "Host: example.com" http://`+ip)
	n.await(fetch, "hello, first")
	renew("second")
	n.sh(apps + "label pod buyer renewed=yes") // it makes the kubelet update the volume
	n.await(fetch, "hello, second")

	direct := "timeout 60 /bin/openssl s_client -connect " + ip + ":9444 </dev/null 2>&1 || true"
	n.await(inPod("client", direct), "BEGIN CERTIFICATE")
	n.await(inPod("buyer", direct), "no peer certificate available")
	n.sh(apps + "delete -f " + appsData + "egress.yaml")
}
