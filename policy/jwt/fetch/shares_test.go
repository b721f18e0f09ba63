package fetch

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/policy"
)

// issuers returns an object with n key sets on a host of its namespace's name.
func issuers(namespace string, n int) *policy.RequestAuthentication {
	o := &policy.RequestAuthentication{Ref: policy.Ref{Namespace: namespace}}
	for i := range n {
		o.Rules = append(o.Rules, policy.JWTRule{JWKSURI: fmt.Sprintf("http://%s.example/%d", namespace, i)})
	}
	return o
}

func TestSlowTenantsTakeNeitherAllSourcesNorAllSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pipe, f := newPipes(t, Config{})
		came, written := newKeys(t, 1)
		pipe.say(came)
		transport := f.client.oidc.HTTP.Transport.(*http.Transport)
		dial := transport.DialContext
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if strings.HasPrefix(address, "slow") {
				<-t.Context().Done()
				return nil, t.Context().Err()
			}
			return dial(ctx, network, address)
		}
		var all []*policy.RequestAuthentication
		for i := range 10 {
			all = append(all, issuers(fmt.Sprint("slow", i), MaxSources))
		}
		f.Want(all)
		run(t, f)
		synctest.Wait()
		victim := issuers("victim", 20)
		f.Want(append(all, victim))
		synctest.Wait() // no time passes, so no slow fetch has timed out
		for i, r := range f.Fill(victim).Rules {
			if r.JWKS != written {
				t.Fatalf("source %d has no keys: %v", i, f.Problems(victim))
			}
		}
		n := len(f.Status())
		why := fmt.Sprint(f.Problems(all[0]))
		if n != MaxSources || !strings.Contains(why, "its share") {
			t.Errorf("%d sources; problems are %.200s", n, why)
		}
	})
}

func TestKeyBytesAreShared(t *testing.T) {
	f := New(Config{})
	keys := strings.Repeat("k", MaxBody)
	var all []*policy.RequestAuthentication
	// fill adds a namespace, and returns how many of its key sets fit.
	fill := func(namespace string, n int) (fitted int) {
		o := issuers(namespace, n)
		all = append(all, o)
		f.Want(all)
		for _, r := range o.Rules {
			if st := f.sources[source{uri: r.JWKSURI}]; f.makeRoom(st, len(keys)) == nil {
				st.keys = keys
				f.total += len(keys)
				fitted++
			}
		}
		return fitted
	}
	for i := range 4 {
		if n := fill(fmt.Sprint("tenant", i), 40); n != maxOwnBytes/MaxBody {
			t.Errorf("a namespace got %d MiB", n)
		}
	}
	if n := fill("victim", 3); n != 3 || f.total > MaxTotal {
		t.Errorf("%d key sets fit, and all take %d bytes", n, f.total)
	}
	all = all[len(all)-1:] // the tenants' unused key sets make room first
	if n := fill("other", 8); n != 8 || f.bytesOf(nil)["victim"] != 3*MaxBody {
		t.Errorf("%d key sets fit; the use is %v", n, f.bytesOf(nil))
	}
}
