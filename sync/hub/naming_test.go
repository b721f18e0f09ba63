package hub

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
)

// book is a fake source of secure naming data.
type book struct {
	mu  sync.Mutex
	all map[string][]string
}

func (b *book) of(service string) ([]string, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ids, known := b.all[service]
	return ids, known
}

func (b *book) set(service string, ids ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all[service] = ids
}

func newBook(h *Hub) *book {
	b := &book{all: map[string][]string{}}
	h.Naming.source = func(_, service string) ([]string, trust.NamingStanding) {
		ids, known := b.of(service)
		if !known {
			return ids, trust.NamingUnknown
		}
		return ids, trust.NamingKnown
	}
	return b
}

func namingOf(s *stream) *serviceSubscriber { return s.subscribers[1].(*serviceSubscriber) }

func ask(s *stream, services []string) {
	namingOf(s).Subscribe(&chanceryv1.SyncRequest{Services: services})
}

// said formats the secure naming entries of an update.
func said(u *chanceryv1.SyncUpdate) string {
	var all []string
	for _, s := range u.GetNaming() {
		text := s.GetService() + "=" + strings.Join(s.GetSpiffeIds(), ",")
		if s.GetUnknown() {
			text += "?"
		}
		all = append(all, text)
	}
	return strings.Join(all, " ")
}

// An agent receives the services that it subscribes to once the source has synced, and each change immediately. Agents
// that are not subscribed to a service receive nothing for it.
func TestNamingGoesToThoseWhoAsk(t *testing.T) {
	h, connect := start(t)
	b := newBook(h)
	publish(t, h, crl("1"))
	web := connect("web")
	other := connect("other")
	none := connect("none")
	for _, s := range []chanceryv1.Issuance_SyncClient{web, other, none} {
		if u := recv(t, s); said(u) != "" {
			t.Errorf("nobody has asked, and is told %s", said(u))
		}
	}
	send(t, web, &chanceryv1.SyncRequest{Services: []string{"foo/api", "foo/web"}})
	send(t, other, &chanceryv1.SyncRequest{Services: []string{"foo/api"}})
	until(t, "both ask", func() bool { h.Naming.mu.Lock(); defer h.Naming.mu.Unlock(); return h.Naming.subscriptions.Used == 3 })
	b.set("foo/web", "spiffe://td/b", "spiffe://td/a", "spiffe://td/a")
	h.Naming.Changed()
	// Skip earlier updates, which carry no naming entries.
	want := func(s chanceryv1.Issuance_SyncClient, want string) {
		t.Helper()
		u := recv(t, s)
		for said(u) == "" {
			u = recv(t, s)
		}
		if said(u) != want {
			t.Errorf("told %q; want %q", said(u), want)
		}
		if u.GetVersion() != 0 || u.GetBundle() != nil || len(u.GetCrls()) > 0 {
			t.Errorf("what is news of naming alone came with an update: %v", u)
		}
	}
	want(web, "foo/api=? foo/web=spiffe://td/a,spiffe://td/b")
	want(other, "foo/api=?")
	b.set("foo/web")
	h.Naming.Changed("foo/web", "foo/nobody-asks")
	want(web, "foo/web=")                  // only the changed service
	h.Naming.Changed("foo/web", "foo/api") // nothing is new
	b.set("foo/api", "spiffe://td/api")
	h.Naming.Changed("foo/api")
	want(other, "foo/api=spiffe://td/api")
	want(web, "foo/api=spiffe://td/api")

	send(t, web, &chanceryv1.SyncRequest{Services: []string{"foo/api"}})
	send(t, web, &chanceryv1.SyncRequest{Services: []string{"foo/new", "foo/web"}}) // subscribes to foo/web again
	want(web, "foo/new=? foo/web=")
	publish(t, h, crl("2"))
	if u := recv(t, none); said(u) != "" || u.GetVersion() == 0 {
		t.Errorf("one who asks for nothing got %v", u)
	}
	if u := recv(t, web); u.GetVersion() == 0 || said(u) != "" {
		t.Errorf("with new CRLs came what is known of naming: %v", u)
	}
	for _, s := range []chanceryv1.Issuance_SyncClient{web, other, none} {
		if err := s.CloseSend(); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "nothing is kept of streams that are gone", func() bool {
		h.Naming.mu.Lock()
		defer h.Naming.mu.Unlock()
		return h.Naming.subscriptions.Used == 0 && len(h.Naming.all) == 0 && len(h.Naming.subscriptions.ByKey) == 0
	})
}

// Streams share the encoded naming entries, and keep no naming state until they subscribe.
func TestNamingIsEncodedOnce(t *testing.T) {
	c := newCrowd(t, 100)
	for _, s := range c.streams[1:] {
		ask(s, []string{"foo/web"})
	}
	// A server without secure naming sends nothing, so data from another server of the same authority stays in effect.
	n, _, _ := c.next(c.streams[1], time.Now())
	if m, err := c.encode(c.streams[1], n); err != nil || len(m.parts) != 0 {
		t.Errorf("who has no source says %d parts, %v", len(m.parts), err)
	}
	newBook(c.Hub)
	c.Naming.Changed()
	var first []byte
	for i, s := range c.streams {
		n, changed, _ := c.next(s, time.Now().Add(time.Second))
		if i == 0 {
			if changed == nil || namingOf(s).services != nil || n.resources {
				t.Error("one who asks for nothing is told something")
			}
			continue
		}
		m, err := c.encode(s, n)
		if err != nil || n.update != nil || len(m.parts) != 1 {
			t.Fatalf("stream %d: %v, %v, %d parts", i, err, n, len(m.parts))
		}
		if got := m.parts[0].ReadOnlyData(); first == nil {
			first = got
		} else if &first[0] != &got[0] {
			t.Fatal("the same is encoded twice")
		}
	}
}

// Frequent changes are coalesced into one delayed message.
func TestNamingIsCoalesced(t *testing.T) {
	c := newCrowd(t, 1)
	b := newBook(c.Hub)
	s := c.streams[0]
	now := time.Now()
	c.Naming.Changed()
	ask(s, []string{"foo/web"})
	if n, _, _ := c.next(s, now); !n.resources {
		t.Fatal("the first word is not told at once")
	}
	for i := range 10 {
		b.set("foo/web", fmt.Sprintf("spiffe://td/%d", i))
		c.Naming.Changed("foo/web")
		if n, _, again := c.next(s, now); n.resources || !again.Equal(now.Add(resourceInterval)) {
			t.Fatalf("told %v, next look at %s", n, again)
		}
	}
	if n, _, _ := c.next(s, now.Add(resourceInterval)); !n.resources || n.update != nil {
		t.Errorf("not told after the pause: %v", n)
	}
	if n, changed, _ := c.next(s, now.Add(time.Second)); n.resources || changed == nil {
		t.Errorf("told twice: %v", n)
	}
}

func TestNamingHasBounds(t *testing.T) {
	h, connect := start(t)
	publish(t, h, crl("1"))
	many := func(n int, name string) (out []string) {
		for i := range n {
			out = append(out, fmt.Sprintf(name, i))
		}
		return out
	}
	for want, m := range map[string]*chanceryv1.SyncRequest{
		"2001 services requested":             {Services: many(maxServices+1, "foo/%05d")},
		`"foo/a" follows "foo/b"`:             {Services: []string{"foo/b", "foo/a"}},
		"sorted and unique":                   {Services: []string{"foo/b", "foo/b"}},
		"expected NAMESPACE/NAME":             {Services: []string{"foo"}},
		`invalid service name "/a"`:           {Services: []string{"/a"}},
		`invalid service name "a/b/c"`:        {Services: []string{"a/b/c"}},
		`invalid service name "a/b c"`:        {Services: []string{"a/b c"}},
		"of at most 320 bytes":                {Services: []string{"a/" + strings.Repeat("x", syncwire.MaxServiceName)}},
		"21 trust domains":                    {UnknownAuthorities: many(maxUnknown+1, "td%d")},
		`trust domain "TD" has the character`: {UnknownAuthorities: []string{"TD"}},
		"21 names of former trust domains":    {FormerNames: many(maxFormer+1, "spiffe://td/%d")},
		"is 301 bytes long; the limit is 300": {FormerNames: []string{strings.Repeat("x", maxFormerBytes+1)}},
	} {
		s := connect("a")
		recv(t, s)
		send(t, s, m)
		if _, err := s.Recv(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v; want %q", err, want)
		}
	}

	c := newCrowd(t, 0)
	b := newBook(c.Hub)
	b.set("foo/many", many(maxIdentities+1, "spiffe://td/%d")...)
	c.Naming.Changed()
	s := c.come()
	ask(s, []string{"foo/less", "foo/many"})
	if got := namingOf(s).Parts(); len(got) != 1 {
		t.Errorf("a list that is too long is told: %d parts", len(got))
	}
	for i := range 20 { // same identity and quota key
		s := &stream{id: "a", quotaKey: "a node", timer: time.NewTimer(time.Hour)}
		if err := c.join(s); err != nil {
			t.Fatal(err)
		}
		ask(s, many(maxServices, fmt.Sprintf("foo%02d/%%05d", i)))
		if n := c.Naming.subscriptions.ByKey[s.quotaKey]; n > maxKeySubscriptions {
			t.Fatalf("one place asks for %d services", n)
		}
	}
	long := many(200, "spiffe://td/"+strings.Repeat("x", 1000)+"%d")
	for _, name := range many(100, "big/%03d") {
		b.set(name, long...)
	}
	s = c.come()
	ask(s, many(100, "big/%03d"))
	told := 0
	messages := 0
	now := time.Now()
	for ; messages < 10; messages++ { // the overflow goes into later messages, without duplicates
		n, _, _ := c.next(s, now)
		if !n.resources {
			break
		}
		got := namingOf(s).Parts()
		if got.Len() > syncwire.MaxBatch || len(got) < 10 {
			t.Errorf("a message has %d bytes of %d services", got.Len(), len(got))
		}
		told += len(got)
		now = now.Add(time.Second)
	}
	if told != 100 || messages < 2 {
		t.Errorf("told of %d services of 100 in %d messages", told, messages)
	}
}

// Each trust domain that an agent reports as having an unknown authority is forwarded once. Names in a former trust
// domain are kept only while the agent reports them.
func TestWhatIsSaidOfTrustDomains(t *testing.T) {
	h, connect := start(t)
	var mu sync.Mutex
	var unknown []string
	h.OnUnknown(func(d trust.Domain) { mu.Lock(); defer mu.Unlock(); unknown = append(unknown, d.String()) })
	publish(t, h, crl("1"))
	s := connect("spiffe://td/a")
	recv(t, s)
	m := &chanceryv1.SyncRequest{
		UnknownAuthorities: []string{"foreign.org", "other.org"}, FormerNames: []string{"spiffe://old", "spiffe://old/ns/a/sa/b", "spiffe://older/x"},
	}
	send(t, s, m)
	send(t, s, m)
	old, err := trust.ParseDomain("old")
	if err != nil {
		t.Fatal(err)
	}
	until(t, "names are known", func() bool { _, n := h.Former(old); return n == 1 })
	some, _ := h.Former(old)
	if some[0].Agent != "agent spiffe://td/a at 192.0.2.1:1" || !slices.Equal(some[0].Names, []string{"spiffe://old", "spiffe://old/ns/a/sa/b"}) {
		t.Errorf("former names are %v", some)
	}
	send(t, s, &chanceryv1.SyncRequest{UnknownAuthorities: []string{"third.org"}})
	until(t, "names are gone", func() bool { _, n := h.Former(old); return n == 0 })
	until(t, "domains are passed on", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return strings.Join(unknown, " ") == "foreign.org other.org third.org"
	})
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reports.former != 0 {
		t.Errorf("%d bytes are counted of no names", h.reports.former)
	}
}

// BenchmarkNamingToTenThousand measures the time from a change of one service until every stream has its message ready,
// with ten thousand agents subscribed to twenty services each.
func BenchmarkNamingToTenThousand(b *testing.B) {
	h := New(Config{})
	book := newBook(h)
	h.Naming.Changed()
	if err := h.Publish(crl("1")); err != nil {
		b.Fatal(err)
	}
	var names []string
	for i := range 20 {
		names = append(names, fmt.Sprintf("foo/%02d", i))
	}
	now := time.Now()
	streams := make([]*stream, 10_000)
	for i := range streams {
		s := &stream{id: "a", quotaKey: fmt.Sprint(i), timer: time.NewTimer(time.Hour)}
		if err := h.join(s); err != nil {
			b.Fatal(err)
		}
		ask(s, names)
		n, _, _ := h.next(s, now)
		if m, err := h.encode(s, n); err != nil || len(m.parts) < 20 {
			b.Fatalf("%v, %d parts of the first word", err, len(m.parts))
		}
		streams[i] = s
	}
	for i := 0; b.Loop(); i++ {
		now = now.Add(time.Second)
		book.set("foo/07", fmt.Sprintf("spiffe://td/%d", i))
		h.Naming.Changed("foo/07")
		for _, s := range streams {
			n, _, _ := h.next(s, now)
			m, err := h.encode(s, n)
			if err != nil || len(m.parts) != 1 {
				b.Fatalf("%v, %d parts", err, len(m.parts))
			}
		}
	}
}
