package limits

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc/status"
)

// responseTime is how long a response may take. It does not include the wait for the budget.
const responseTime = 10 * time.Second

// Bodies is a budget for the JSON requests in flight on any number of HTTP handlers.
type Bodies struct {
	maxBody       int
	wire, decoded *pool
}

// NewBodies returns a budget for bodies of at most maxBody bytes, which take at most maxDecoded once decoded.
func NewBodies(maxBody, maxDecoded int) *Bodies {
	return &Bodies{maxBody: maxBody, wire: newPool(2 * maxBody), decoded: newPool(maxDecoded)}
}

// Handler reads a request's body, and calls next only if it is safe to decode.
func (b *Bodies) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Setting a deadline fails only on a closed connection.
		control := http.NewResponseController(w)
		respond := func() { _ = control.SetWriteDeadline(time.Now().Add(responseTime)) }
		refuse := func(code int, format string, args ...any) {
			respond()
			w.Header().Set("Connection", "close")
			http.Error(w, fmt.Sprintf(format, args...), code)
		}
		if e := r.Header.Get("Content-Encoding"); e != "" && e != "identity" {
			refuse(http.StatusUnsupportedMediaType, "compressed requests are not accepted")
			return
		}
		length := r.ContentLength
		if length < 0 {
			length = int64(b.maxBody)
		}
		if length > int64(b.maxBody) {
			refuse(http.StatusRequestEntityTooLarge, "the request has %d bytes; the limit is %d", length, b.maxBody)
			return
		}
		from := owner{Host(r.RemoteAddr), r.RemoteAddr}
		// A pool evicts a client that stalls by failing its reads. The controller must not be used once this handler
		// has returned, so open is closed then.
		var open guarded
		defer open.close()
		evict := func() { open.do(func() { _ = control.SetReadDeadline(time.Now()) }) }
		if length > window {
			l, err := b.wire.wait(r.Context(), from, int(length), evict)
			if err != nil {
				refuse(http.StatusTooManyRequests, "%v", err)
				return
			}
			defer l.release()
		}
		body := bytes.NewBuffer(make([]byte, 0, max(0, r.ContentLength)+bytes.MinRead))
		if _, err := body.ReadFrom(http.MaxBytesReader(w, r.Body, length)); err != nil {
			refuse(http.StatusRequestEntityTooLarge, "the request has more than %d bytes, or is incomplete", length)
			return
		}
		size, err := JSONSize(body.Bytes())
		if err == nil && size > b.decoded.size {
			err = tooDense(size, b.decoded.size)
		}
		if err != nil {
			refuse(http.StatusRequestEntityTooLarge, "cannot decode the request: %v", err)
			return
		}
		if size > smallDecoded {
			l, err := b.decoded.wait(r.Context(), from, size, evict)
			if err != nil {
				refuse(http.StatusTooManyRequests, "%v", err)
				return
			}
			defer l.release()
		}
		r.Body = io.NopCloser(body)
		respond()
		next.ServeHTTP(w, r)
	})
}

// tooDense returns the error for a request that would take too much memory once decoded.
func tooDense(size, limit int) error {
	return fmt.Errorf("it has too many elements, which would take %d bytes; the limit is %d", size, limit)
}

// guarded runs functions until it is closed, and ignores them afterwards. close waits for one that is running.
type guarded struct {
	mu     sync.Mutex
	closed bool
}

func (g *guarded) do(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.closed {
		f()
	}
}

func (g *guarded) close() { g.do(func() { g.closed = true }) }

// Handler runs each request in a slot. A request that loses its slot can write no more.
func (s *Slots) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var open guarded
		defer open.close()
		slot := s.pool.claim(owner{Host(r.RemoteAddr), r.RemoteAddr}, func() {
			open.do(func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Now()) })
		})
		if slot == nil {
			http.Error(w, status.Convert(s.full).Message(), http.StatusServiceUnavailable)
			return
		}
		defer slot.release()
		next.ServeHTTP(w, r)
	})
}
