package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// serveApplication starts the application api. It speaks plain HTTP, and learns both identities from its proxy.
func (s *shell) serveApplication(address string) {
	identities := regexp.MustCompile(`By=([^;]+);.*URI=([^;]+).*`)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, identities.ReplaceAllString(r.Header.Get("X-Forwarded-Client-Cert"), "$1 greets $2"))
	})}
	go server.Serve(must(net.Listen("tcp", s.expand(address))))
	s.stops = append(s.stops, func() { server.Close() })
}

// call prints a request, and returns a source that makes it.
func (s *shell) call(method, url string, stolen ...tls.Certificate) source {
	url = s.expand(url)
	fmt.Fprintf(s.out, "   > %s %s\n", method, url)
	return func() string { return request(method, url, stolen...) }
}

// request makes one request on a new connection, without a retry, and describes the result.
func request(method, url string, stolen ...tls.Certificate) string {
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		// Only the thief speaks TLS itself, and a thief does not verify the server.
		TLSClientConfig: &tls.Config{Certificates: stolen, InsecureSkipVerify: true},
	}}
	response, err := client.Do(must(http.NewRequest(method, url, nil)))
	if err != nil {
		return fmt.Sprint("no response: ", errors.Unwrap(err))
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return fmt.Sprint("incomplete response: ", err)
	}
	return response.Status + ": " + strings.TrimSpace(string(body))
}

// traffic is the application web. Its requests are the honest ones, so none may fail.
type traffic struct {
	running   sync.WaitGroup
	stopping  atomic.Bool
	succeeded atomic.Int64

	failed       int64 // read after running has ended, like firstFailure
	firstFailure error
}

func (t *traffic) start(url string) {
	t.running.Go(func() {
		for ; !t.stopping.Load(); time.Sleep(20 * time.Millisecond) {
			result := request("GET", url)
			if strings.HasPrefix(result, "200 OK: spiffe://") {
				t.succeeded.Add(1)
				continue
			}
			t.failed++
			if t.firstFailure == nil {
				t.firstFailure = fmt.Errorf("an honest request failed at %s: %s", time.Now().Format(time.StampMilli), result)
			}
		}
	})
}

func (t *traffic) reached(want int64) error {
	if got := t.succeeded.Load(); got < want {
		return fmt.Errorf("%d requests have succeeded, and not %d", got, want)
	}
	return nil
}

// finish stops the traffic, prints the count, and returns the first failure.
func (t *traffic) finish(out io.Writer) error {
	t.stopping.Store(true)
	t.running.Wait()
	fmt.Fprintf(out, "\n%d of %d honest requests failed.\n", t.failed, t.failed+t.succeeded.Load())
	return t.firstFailure
}
