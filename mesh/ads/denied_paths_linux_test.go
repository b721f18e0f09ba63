package ads_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestASidecarDeniesEverySpellingOfADeniedPath(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		const address = webIP + ":7000"
		w.web.serve(":7000", nil, func(out http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(path.Clean(r.URL.Path), "/admin") {
				fmt.Fprint(out, "restricted")
			} else {
				fmt.Fprint(out, r.RequestURI)
			}
		})
		setPassthrough(w.table, false)
		w.startCaptured()
		get := func(target string) string { return w.client.exchange(uncaptured, address, request(target, "web")) }
		expect := func(target, want string) {
			t.Helper()
			w.web.expect(target, want, func() string { return get(target) })
		}
		expect("//admin", "restricted")

		kept := pkitest.Must(w.client.dial(uncaptured, address))
		defer kept.Close()
		responses := bufio.NewReader(kept)
		stop := load(t, func() string {
			kept.SetDeadline(time.Now().Add(ioTimeout))
			io.WriteString(kept, request("/a//b", "web"))
			r, err := http.ReadResponse(responses, nil)
			if err != nil {
				return err.Error()
			}
			body, _ := io.ReadAll(r.Body)
			return fmt.Sprint(string(body), " closes: ", r.Close)
		}, "/a//b closes: false")

		permissive := policy.PeerModes{Mode: policy.Permissive}
		deny := authorize("admin", policy.Deny, policy.Rule{To: []policy.Clause{exactly(policy.FieldPath, "/admin*")}})
		w.web.enforce(permissive, deny)
		expect("//admin", "403")
		for _, s := range spellings() {
			if get(s[0]) == "restricted" {
				t.Errorf("%q passes the rule", s[0])
			}
		}
		for _, honest := range []string{"/a//admin", "/group%2Fadmin", "/queues/%2F/a", "/a%2F..%2Fb", "/a;x/b?c=//admin"} {
			if got := get(honest); got != honest {
				t.Errorf("%s arrives as %s", honest, got)
			}
		}

		w.web.enforce(permissive, deny, func(s *policy.Set) { s.Mesh.Compat = policy.CompatIstio })
		expect("//admin", "restricted")
		expect("/admin", "403")
		w.web.enforce(permissive)
		expect("/admin", "restricted")

		others := policy.Match{Field: policy.FieldPath, Not: []policy.Value{policy.StringValue("/admin*")}}
		w.web.enforce(permissive, authorize("others", policy.Allow, policy.Rule{To: []policy.Clause{{others}}}))
		expect("/a/..%2Fadmin", "403")
		expect("/a%2F..%2Fb", "/a%2F..%2Fb")
		stop()
		if got := w.web.admin("/stats?filter=total_(listeners|filter_chains)_draining"); strings.Count(got, ": 0\n") != 2 {
			t.Errorf("Envoy drains connections: %s", got)
		}
	})
}
