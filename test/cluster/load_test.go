package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// reasonHeader has the client proxy's response flags and response code details, which include TLS errors.
const reasonHeader = "x-envoy-reason"

// deployExample starts the README's two Envoys, and waits for the first successful request. The client runs on the
// first node, and web on the second if there is one.
func deployExample(n *node) *load {
	n.Helper()
	return deployExampleOn(n, n.on(min(2, len(n.hosts))))
}

func deployExampleOn(n, web *node) *load {
	n.Helper()
	const reason = "%RESPONSE_FLAGS% %RESPONSE_CODE_DETAILS%"
	n.sh(`sed -e 's|image: envoyproxy/.*|image: images.test/envoy:1|' \
			-e '/key: x-server,/{p;s/{.*/{key: ` + reasonHeader + `, value: "` + reason + `"}/}' \
			-e '/serviceAccountName: client/a\  nodeName: n1' \
			-e '/serviceAccountName: web/a\  nodeName: ` + web.name() + `' \
			deploy/examples/envoy.yaml >/root/example.yaml
		kubectl apply -f /root/example.yaml
		kubectl -n demo wait --for=condition=Ready --timeout=3m pods --all`)
	l := &load{
		client: &http.Client{Transport: &http.Transport{DialContext: n.dial}, Timeout: 30 * time.Second},
		url:    "http://" + n.sh("kubectl -n demo get pod client -o jsonpath={.status.podIP}") + ":8080",
	}
	l.awaitSuccess(n)
	return l
}

// load sends requests through the client's Envoy, which makes a full TLS handshake for each and does not retry.
type load struct {
	client *http.Client
	url    string
	expiry atomic.Pointer[[2]string] // of the client and the server, in the last request
}

func (l *load) request() error {
	request := time.Now().UTC().Format(clock) + " POST " + l.url
	resp, err := l.client.Post(l.url, "", nil) // net/http retries only idempotent requests
	if err != nil {
		return fmt.Errorf("%s: %w", request, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	h := resp.Header
	if err != nil || resp.StatusCode != http.StatusOK || h.Get("x-client") != clientID || h.Get("x-server") != webID {
		reason := h.Get(reasonHeader)
		h.Del(reasonHeader)
		return fmt.Errorf("%s: status %s\nEnvoy's reason: %s\nheaders: %v\nbody: %q, read error: %v",
			request, resp.Status, reason, h, body, err)
	}
	l.expiry.Store(&[2]string{h.Get("x-client-expires"), h.Get("x-server-expires")})
	return nil
}

// start sends requests until stop is called. Each lost one fails the test.
func (l *load) start(n *node) (stop func()) {
	ctx, cancel := context.WithCancel(n.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		sent := 0
		lost := 0
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			sent++
			if err := l.request(); err != nil {
				n.failedAt.CompareAndSwap(nil, new(time.Now()))
				if lost++; lost <= 3 {
					n.Errorf("lost request %d: %v", sent, err)
				}
			}
		}
		n.Logf("%d requests, %d lost", sent, lost)
	})
	n.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func (l *load) awaitSuccess(n *node) {
	n.Helper()
	process.Eventually(n, timeout, "a request succeeds", l.request)
}

func (l *load) awaitRenewal(n *node) {
	n.Helper()
	before := l.expiry.Load()
	process.Eventually(n, timeout, "both proxies present new certificates", func() error {
		if now := l.expiry.Load(); now[0] == before[0] || now[1] == before[1] {
			return fmt.Errorf("expiry %q, before %q", *now, *before)
		}
		return nil
	})
}

// awaitError waits for a request to fail with this text in its description.
func (l *load) awaitError(n *node, text string) {
	n.Helper()
	process.Eventually(n, timeout, "requests fail with "+text, func() error {
		if err := l.request(); err == nil || !strings.Contains(err.Error(), text) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
}
