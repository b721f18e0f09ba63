// Command judge serves, calls without retries, and prints a verdict on each call: "ok CALL" or "failed CALL: CAUSE".
// Each argument is a task. The scheme of a URL is http, https, or mtls for go-spiffe with the Workload API.
//
//	serve=URL    answers with "hello", and at /stream with a download that never ends
//	call=URL     sends a request on a new connection, again and again
//	hold=URL     downloads /stream on one connection
//	denied=URL   is like call, but expects the status 403
//	closed=URL   is like call, but expects that a proxy closes the connection
//	once=URL     sends one request, and exits
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

const (
	pause    = time.Second
	patience = 30 * time.Second
)

var (
	errDenied = errors.New("403 Forbidden")

	source = sync.OnceValue(func() *workloadapi.X509Source {
		return must(workloadapi.NewX509Source(context.Background()))
	})

	accepted = tlsconfig.AdaptMatcher(func(id spiffeid.ID) error {
		if !slices.Contains(strings.Fields(string(must(os.ReadFile("/accepted/ids")))), id.String()) {
			return fmt.Errorf("unexpected peer %s", id)
		}
		return nil
	})
)

func main() {
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for _, task := range os.Args[1:] {
		switch verb, url, _ := strings.Cut(task, "="); verb {
		case "serve":
			serve(url)
		case "call":
			go repeat(task, func() error { return call(url) })
		case "hold":
			go repeat(task, func() error { return hold(url, func() { report(task, nil) }) })
		case "denied":
			go repeat(task, func() error { return refused(call(url), errDenied) })
		case "closed":
			go repeat(task, func() error { return refused(greet(url), io.EOF, syscall.ECONNRESET, syscall.EPIPE) })
		case "once":
			report(task, call(url))
			return
		default:
			log.Fatalf("unknown task %q", task)
		}
	}
	<-terminated.Done()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func repeat(task string, try func() error) {
	for ; ; time.Sleep(pause) {
		report(task, try())
	}
}

func report(task string, err error) {
	if err != nil {
		fmt.Printf("failed %s: %v\n", task, err)
	} else {
		fmt.Println("ok", task)
	}
}

// refused accepts only these causes, so that an unknown name or a dead server does not pass for a refusal.
func refused(err error, causes ...error) error {
	if err == nil {
		return errors.New("a forbidden request was answered")
	}
	if slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) }) {
		return nil
	}
	return err
}

func serve(url string) {
	scheme, address, _ := strings.Cut(url, "://")
	l := must(net.Listen("tcp", address))
	if scheme == "mtls" {
		config := tlsconfig.MTLSServerConfig(source(), source(), accepted)
		config.SessionTicketsDisabled = true // Java would resume its session, and verify no further chain
		l = tls.NewListener(l, config)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(answer)}}
	if scheme == "https" {
		server.StartTLS()
	} else {
		server.Start()
	}
}

func answer(w http.ResponseWriter, r *http.Request) {
	io.WriteString(w, "hello")
	for r.URL.Path == "/stream" && http.NewResponseController(w).Flush() == nil {
		time.Sleep(pause)
		io.WriteString(w, ".")
	}
}

// send opens a connection, and sends a request on it.
func send(method, url string) (net.Conn, error) {
	scheme, rest, _ := strings.Cut(url, "://")
	address, path, _ := strings.Cut(rest, "/")
	host, _, _ := strings.Cut(address, ":")
	config := &tls.Config{ServerName: host, InsecureSkipVerify: true} // for certificates that are not from the CA
	if scheme == "mtls" {
		config = tlsconfig.MTLSClientConfig(source(), source(), accepted)
	}
	conn, err := net.DialTimeout("tcp4", address, patience)
	if err != nil {
		return nil, err
	}
	if scheme != "http" {
		conn = tls.Client(conn, config)
	}
	conn.SetDeadline(time.Now().Add(patience))
	_, err = fmt.Fprintf(conn, "%s /%s HTTP/1.1\r\nHost: %s\r\nContent-Length: 0\r\n\r\n", method, path, address)
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// receive returns the body of a successful response.
func receive(conn net.Conn) (io.Reader, error) {
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	switch {
	case err != nil:
		return nil, err
	case r.StatusCode == http.StatusForbidden:
		return nil, errDenied
	case r.StatusCode != http.StatusOK:
		body, _ := io.ReadAll(r.Body)
		return nil, fmt.Errorf("%s, body %q", r.Status, body)
	}
	return r.Body, nil
}

// greet succeeds if a request gets any answer.
func greet(url string) error {
	conn, err := send(http.MethodPost, url)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1))
	return err
}

func call(url string) error {
	conn, err := send(http.MethodPost, url) // a proxy may repeat a GET
	if err != nil {
		return err
	}
	defer conn.Close()
	body, err := receive(conn)
	if err != nil {
		return err
	}
	if text, err := io.ReadAll(body); err != nil || string(text) != "hello" {
		return fmt.Errorf("body %q, %v", text, err)
	}
	return nil
}

func hold(url string, progress func()) error {
	conn, err := send(http.MethodGet, url+"/stream")
	if err != nil {
		return err
	}
	defer conn.Close()
	body, err := receive(conn)
	if err != nil {
		return err
	}
	opened := time.Now()
	for buffer := make([]byte, 1<<16); ; progress() {
		conn.SetDeadline(time.Now().Add(patience))
		if _, err := body.Read(buffer); err != nil {
			return fmt.Errorf("the connection was cut after %v: %w", time.Since(opened).Round(time.Second), err)
		}
	}
}
