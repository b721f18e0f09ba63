package client

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
)

func said(name string, ids ...string) *chanceryv1.ServiceIdentities {
	return &chanceryv1.ServiceIdentities{Service: name, SpiffeIds: ids}
}

func unknown(name string) *chanceryv1.ServiceIdentities {
	return &chanceryv1.ServiceIdentities{Service: name, Unknown: true}
}

// text formats the known identities of each service.
func (t *NamingTable) text() string {
	known, _ := t.Known()
	var out []string
	for _, name := range slices.Sorted(maps.Keys(known)) {
		var ids []string
		for _, id := range known[name] {
			ids = append(ids, id.String())
		}
		out = append(out, name+"="+strings.Join(ids, ","))
	}
	return strings.Join(out, " ")
}

func (t *NamingTable) askedFor() string {
	asked, _ := t.Subscriptions()
	return strings.Join(asked, " ")
}

func (t *NamingTable) take(x *testing.T, want string, all ...*chanceryv1.ServiceIdentities) {
	x.Helper()
	was := t.text()
	_, changed := t.Known()
	t.Take(all)
	if t.text() != want {
		x.Errorf("known is %q; want %q", t.text(), want)
	}
	select {
	case <-changed:
		if was == want {
			x.Error("nothing is new, and everybody is woken")
		}
	default:
		if was != want {
			x.Error("nobody is woken")
		}
	}
}

func hold(x *testing.T, t *NamingTable, names ...string) {
	x.Helper()
	for _, name := range names {
		if err := t.Subscribe(name); err != nil {
			x.Fatal(err)
		}
	}
}

// TestD26TheLastUpdateStaysInEffect checks that a service's last accepted identities stay in effect until a valid
// update replaces them. Empty or invalid updates, and those for services without a subscription, change nothing.
func TestD26TheLastUpdateStaysInEffect(t *testing.T) {
	var log strings.Builder
	n := OpenNaming(NamingConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	hold(t, n, "foo/web", "foo/api")
	n.take(t, "", said("foo/other", "spiffe://td/a")) // not subscribed to
	n.take(t, "foo/web=spiffe://td/a,spiffe://td/b", said("foo/web", "spiffe://td/a", "spiffe://td/b"))
	n.take(t, "foo/web=spiffe://td/a,spiffe://td/b")
	n.take(t, "foo/web=spiffe://td/a,spiffe://td/b", said("foo/web", "spiffe://td/a", "spiffe://td/b"))
	n.take(t, "foo/api= foo/web=spiffe://td/a,spiffe://td/b", unknown("foo/api"))
	for range 2 {
		n.take(t, "foo/api= foo/web=spiffe://td/a,spiffe://td/b", said("foo/web", "spiffe://td/c", "nonsense"))
	}
	if got := strings.Count(log.String(), "rejected a service's identities"); got != 1 {
		t.Errorf("it is said %d times that something is refused: %s", got, &log)
	}
	both := unknown("foo/web")
	both.SpiffeIds = []string{"spiffe://td/c"}
	var many []string
	for i := range maxIdentities + 1 {
		many = append(many, fmt.Sprintf("spiffe://td/%d", i))
	}
	n.take(t, "foo/api= foo/web=spiffe://td/a,spiffe://td/b", both, said("foo/web", many...))
	n.take(t, "foo/api=spiffe://td/x foo/web=", said("foo/api", "spiffe://td/x"), said("foo/web"))
}

// A service is subscribed to from its first user until a while after its last. Simultaneous changes are sent in one
// message.
func TestWhatIsAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := OpenNaming(NamingConfig{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go n.Run(ctx)
		_, told := n.Subscriptions()
		start := time.Now()
		hold(t, n, "foo/b", "foo/a", "foo/b")
		<-told
		if since := time.Since(start); since > 100*time.Millisecond || n.askedFor() != "foo/a foo/b" {
			t.Errorf("after %s asked for is %q", since, n.askedFor())
		}
		_, told = n.Subscriptions()
		hold(t, n, "foo/a") // already subscribed
		n.Take([]*chanceryv1.ServiceIdentities{said("foo/a", "spiffe://td/a"), said("foo/b", "spiffe://td/b")})
		n.Unsubscribe("foo/a")
		n.Unsubscribe("foo/b")
		time.Sleep(2 * unsubscribeDelay)
		select {
		case <-told:
			t.Error("something was told")
		default:
		}
		n.Unsubscribe("foo/b")
		time.Sleep(unsubscribeDelay / 2)
		if n.askedFor() != "foo/a foo/b" || n.text() != "foo/a=spiffe://td/a foo/b=spiffe://td/b" {
			t.Errorf("for a while asked for is %q, known %q", n.askedFor(), n.text())
		}
		time.Sleep(unsubscribeDelay)
		if <-told; n.askedFor() != "foo/a" || n.text() != "foo/a=spiffe://td/a" {
			t.Errorf("then asked for is %q, known %q", n.askedFor(), n.text())
		}
		hold(t, n, "foo/b")
		if n.text() != "foo/a=spiffe://td/a" {
			t.Errorf("who asks again is told %q", n.text())
		}
	})
}

// A service that is requested again just as it is being dropped keeps its data. The subscription does not change, so
// the server would not send it again.
func TestAServiceIsWantedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := OpenNaming(NamingConfig{})
		hold(t, n, "foo/a", "foo/b")
		n.askedFor()
		n.Take([]*chanceryv1.ServiceIdentities{said("foo/a", "spiffe://td/a"), said("foo/b", "spiffe://td/b")})
		n.Unsubscribe("foo/a")
		n.Unsubscribe("foo/b")
		time.Sleep(unsubscribeDelay)
		n.sweep(time.Now())
		n.sweep(time.Now())
		n.Take([]*chanceryv1.ServiceIdentities{said("foo/a", "spiffe://td/new")}) // the server has not seen the unsubscription yet
		hold(t, n, "foo/a")
		if n.askedFor() != "foo/a" || n.text() != "foo/a=spiffe://td/new" {
			t.Errorf("asked for is %q, known %q", n.askedFor(), n.text())
		}
		hold(t, n, "foo/b")
		if n.askedFor() != "foo/a foo/b" || n.text() != "foo/a=spiffe://td/new" {
			t.Errorf("asked for is %q, known %q", n.askedFor(), n.text())
		}
		for i := range 3 * maxServices { // subscriptions that are dropped before any server sees them
			name := fmt.Sprintf("churn/%d", i)
			hold(t, n, name)
			n.Unsubscribe(name)
		}
		if len(n.all) > maxServices || n.leaving != 0 {
			t.Errorf("%d services are kept, %d about to go", len(n.all), n.leaving)
		}
		time.Sleep(time.Second)
	})
}

func TestThereIsRoomForSoMany(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := OpenNaming(NamingConfig{})
		for i := range maxServices {
			hold(t, n, fmt.Sprintf("foo/%04d", i))
			time.Sleep(time.Millisecond)
		}
		if err := n.Subscribe("foo/more"); err == nil || !strings.Contains(err.Error(), "limit of 2000 subscribed services") {
			t.Errorf("one too many: %v", err)
		}
		n.Unsubscribe("foo/0007")
		time.Sleep(time.Second)
		n.Unsubscribe("foo/0003")
		hold(t, n, "foo/more") // replaces the service that has been unused for longest
		if asked := n.askedFor(); strings.Contains(asked, "foo/0007") || !strings.Contains(asked, "foo/0003") || !strings.Contains(asked, "foo/more") {
			t.Error("the wrong one has given way")
		}
		for _, bad := range []string{"", "foo", "/a", "a/", "a/b/c", "a/b c", "a/\x00", "a/" + strings.Repeat("x", syncwire.MaxServiceName)} {
			if n.Subscribe(bad) == nil {
				t.Errorf("%.30q is asked for", bad)
			}
		}
		synctest.Wait()
		time.Sleep(time.Second) // let the pending notification fire
	})
}

// TestD26TheLastUpdateIsKept checks that services' identities are restored from the cache file after a restart and
// subscribed to again, and that an invalid file is logged and ignored.
func TestD26TheLastUpdateIsKept(t *testing.T) {
	file := filepath.Join(t.TempDir(), "naming")
	n := OpenNaming(NamingConfig{File: file})
	hold(t, n, "foo/web", "foo/none", "foo/silent")
	n.take(t, "foo/none= foo/web=spiffe://td/a", said("foo/web", "spiffe://td/a"), unknown("foo/none"))
	n.save()
	info, err := os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file: %v, %v", info, err)
	}
	n = OpenNaming(NamingConfig{File: file})
	if n.text() != "foo/none= foo/web=spiffe://td/a" || n.askedFor() != "foo/none foo/web" {
		t.Errorf("after a restart known is %q, asked for %q", n.text(), n.askedFor())
	}
	for _, bad := range []string{
		``, `{}`, `{"format":2,"services":[]}`, `{"format":1,"services":[{"name":"foo","identities":[]}]}`, `{"format":1,"services":[]} x`,
		`{"format":1,"services":[{"name":"foo/a","identities":["x"]}]}`, `{"format":1,"services":[{"name":"a/b","identities":[]},{"name":"a/b","identities":[]}]}`,
		`{"format":1,"more":1,"services":[]}`, `{"format":1,"services":[{"name":"a/b","identities":[]}` + strings.Repeat(`,{}`, maxServices) + `]}`,
	} {
		if err := os.WriteFile(file, []byte(bad), 0o600); err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		n := OpenNaming(NamingConfig{File: file, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if n.text() != "" || n.askedFor() != "" || !strings.Contains(log.String(), "cannot load the cached") {
			t.Errorf("%.40q is taken: %q, %s", bad, n.text(), &log)
		}
	}
}

// TestNamingFaultsOfTheFile injects a fault at each step of writing the cache file. The file must hold the old or the
// new identities, and the next save must repair it.
func TestNamingFaultsOfTheFile(t *testing.T) {
	in := func(dir string) *NamingTable { return OpenNaming(NamingConfig{File: filepath.Join(dir, "naming")}) }
	one := func(n int, mode durabletest.Mode) int {
		dir := t.TempDir()
		x := in(dir)
		hold(t, x, "foo/web")
		x.Take([]*chanceryv1.ServiceIdentities{said("foo/web", "spiffe://td/a")})
		x.save()
		w := durabletest.Watch(t, dir)
		w.FailAt(n, mode)
		x.Take([]*chanceryv1.ServiceIdentities{said("foo/web", "spiffe://td/b")})
		x.save()
		if got := in(w.Copy()).text(); got != "foo/web=spiffe://td/a" && got != "foo/web=spiffe://td/b" {
			t.Errorf("%s: the file has %q", w.Failed(), got)
		}
		if !w.Dead() {
			x.save()
			if got := in(w.Copy()).text(); got != "foo/web=spiffe://td/b" {
				t.Errorf("%s: it is not mended: %q", w.Failed(), got)
			}
		}
		return w.Steps()
	}
	total := one(-1, "")
	for n := range total {
		for _, mode := range durabletest.Modes {
			one(n, mode)
		}
	}
}

func FuzzNamingParse(f *testing.F) {
	f.Add([]byte(`{"format":1,"services":[{"name":"foo/web","identities":["spiffe://td/a"]},{"name":"foo/none","identities":[]}]}`))
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		n := OpenNaming(NamingConfig{})
		if n.parse(data) != nil {
			return
		}
		known, _ := n.Known()
		for name, ids := range known {
			if !syncwire.ValidService(name) || ids == nil || len(ids) > maxIdentities {
				t.Errorf("%q: %v", name, ids)
			}
		}
	})
}
