package ads_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/trust"
)

// keptConnection returns a function that makes a request on one connection, and returns its status.
func (w *podPair) keptConnection(as *trust.Identity) func() string {
	conn := w.connect(as, proxiedHTTP)
	responses := bufio.NewReader(conn)
	return func() string {
		conn.SetDeadline(time.Now().Add(ioTimeout))
		fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: web\r\n\r\n")
		r, err := http.ReadResponse(responses, nil)
		if err != nil {
			return "closed"
		}
		io.Copy(io.Discard, r.Body)
		return fmt.Sprint(r.StatusCode)
	}
}

// The proxy has no CRLs here, as under an external root without siblings. test/e2e has the table of all revocations.
func TestARevokedClientGetsNoRequestThroughWithoutCRLs(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		setPassthrough(w.table, false)
		w.serveStreams()
		w.web.startGenerated()
		thief, honest := issue(w.ca, "thief"), issue(w.ca, "honest")
		stolen, unused := w.keptConnection(thief), w.keptConnection(issue(w.ca, "idle"))
		for _, request := range []func() string{stolen, unused} {
			w.web.expect("before the revocation", "200", request)
		}
		stop := load(t, w.keptConnection(honest), "200")
		w.web.closures.Take(&chanceryv1.SyncUpdate{Closures: &chanceryv1.Closures{Paths: []string{thief.ID.Path()}}},
			honest.Bundle, true)
		w.web.expect("a new connection", "503", func() string { return w.keptConnection(thief)() })
		if got := stolen(); got != "503" {
			t.Errorf("the open connection gets %s", got)
		}
		w.web.expect("the open connection", "closed", stolen)

		w.web.agent.stop()
		if got := unused(); got != "200" {
			t.Errorf("without its agent, the proxy answers a client that it has not checked with %s", got)
		}
		stop()
	})
}
