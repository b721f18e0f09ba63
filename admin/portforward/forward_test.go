package portforward

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/client"
)

// TestForwardErrors checks that a refusal of the user is not reported as an outage. The API server is a mock, because
// a real one rejects invalid credentials before the port-forward.
func TestForwardErrors(t *testing.T) {
	for _, c := range []struct {
		code        int
		reason      string
		want        string
		unreachable bool
	}{
		{http.StatusUnauthorized, "Unauthorized", "log in again", false},
		{http.StatusForbidden, "Forbidden", "chancery-viewer", false},
		{http.StatusServiceUnavailable, "ServiceUnavailable", "the cause", true},
	} {
		t.Run(c.reason, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if !strings.HasSuffix(r.URL.Path, "/portforward") {
					http.NotFound(w, r)
					return
				}
				w.Header().Set("Content-Type", "application/json")
				w.WriteHeader(c.code)
				fmt.Fprintf(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "the cause",
					"reason": %q, "code": %d}`, c.reason, c.code)
			}))
			defer server.Close()
			kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
			must(0, os.WriteFile(kubeconfig, fmt.Appendf(nil, `{"current-context": "c",
				"contexts": [{"name": "c", "context": {"cluster": "c"}}],
				"clusters": [{"name": "c", "cluster": {"server": %q}}]}`, server.URL), 0o600))
			cluster := must(openCluster(t.Context(), Address{Kubeconfig: kubeconfig}))

			_, err := (&sharedClient{cluster: cluster}).handshake(t.Context(), pod{name: "chancery-0", port: 1}, nil)
			if !strings.Contains(fmt.Sprint(err), c.want) || errors.Is(err, client.ErrUnreachable) != c.unreachable {
				t.Errorf("got %v; want %q, and unreachable to be %t", err, c.want, c.unreachable)
			}
		})
	}
}
