// Command app has a Secret mounted at /tls, and reads it again for each connection.
//
//	app serve            answers on port 8443, also as an admission webhook, and on port 9443 only to verified clients
//	app call NAME URL    sends requests without retries, and appends each result to /results/NAME
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if os.Args[1] == "call" {
		call(ctx, os.Args[2], os.Args[3])
		return
	}
	go serve(":8443", tls.NoClientCert)
	go serve(":9443", tls.RequireAndVerifyClientCert)
	<-ctx.Done()
	time.Sleep(3 * time.Second) // as in any cluster, clients learn only now that the endpoint is terminating
}

// load returns the files of one version of the Secret. The kubelet removes a version when it has written the next.
func load() *tls.Config {
	for {
		version, _ := os.Readlink("/tls/..data")
		dir := "/tls/" + version
		pair, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
		text, _ := os.ReadFile(dir + "/ca.crt")
		roots := x509.NewCertPool()
		if err == nil && roots.AppendCertsFromPEM(text) {
			return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, ClientCAs: roots}
		}
		if now, _ := os.Readlink("/tls/..data"); now == version {
			log.Fatalf("the Secret is unusable: %v, with %d bytes of roots", err, len(text))
		}
	}
}

// serve allows neither HTTP/2 nor keep-alives, so that each request has a handshake of its own.
func serve(address string, clients tls.ClientAuthType) {
	current := func(*tls.ClientHelloInfo) (*tls.Config, error) {
		c := load()
		c.ClientAuth = clients
		c.SessionTicketsDisabled = true
		return c, nil
	}
	l, err := tls.Listen("tcp", address, &tls.Config{GetConfigForClient: current})
	if err != nil {
		log.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(answer)}
	s.SetKeepAlivesEnabled(false)
	log.Fatal(s.Serve(l))
}

func answer(w http.ResponseWriter, r *http.Request) {
	var review struct{ Request struct{ UID string } }
	if json.NewDecoder(r.Body).Decode(&review) != nil {
		io.WriteString(w, "hello")
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
		"response": {"uid": %q, "allowed": true, "warnings": ["admitted by %s"]}}`, review.Request.UID, r.Host)
}

func call(ctx context.Context, name, url string) {
	out, err := os.OpenFile("/results/"+name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	for tick := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-tick {
		if err := post(url); err != nil {
			fmt.Fprintf(out, "%s lost: %v\n", time.Now().UTC().Format(time.RFC3339Nano), err)
		} else {
			fmt.Fprintln(out, "ok")
		}
	}
}

func post(url string) error {
	config := load()
	config.ServerName = os.Getenv("SERVER_NAME")
	client := http.Client{
		Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: 30 * time.Second,
	}
	resp, err := client.Post(url, "", nil) // net/http retries only idempotent requests
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "hello" {
		return fmt.Errorf("%s, body %q, %v", resp.Status, body, err)
	}
	return nil
}
