package console

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
)

// matches returns the first group of each match.
func matches(pattern, body string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(body, -1) {
		all = append(all, html.UnescapeString(m[1]))
	}
	return all
}

// walk follows the links to the last page and back, and checks that the pages hold exactly the wanted rows.
func walk(t *testing.T, get func(string, ...string) string, page, rowPattern string, want []string) {
	t.Helper()
	pages := slices.Collect(slices.Chunk(want, pageSize))
	for n, step := 0, 1; ; n += step {
		body := get(page, fmt.Sprintf(">%d–%d of %d<", n*pageSize+1, n*pageSize+len(pages[n]), len(want)))
		if got := matches(rowPattern, body); !slices.Equal(got, pages[n]) {
			t.Fatalf("page %d has %q; want %q", n+1, got, pages[n])
		}
		next := matches(`rel="next" href="./(.*?)"`, body)
		previous := matches(`rel="prev" href="./(.*?)"`, body)
		if (next == nil) != (n == len(pages)-1) || (previous == nil) != (n == 0) {
			t.Fatalf("page %d of %d links to %q and %q", n+1, len(pages), previous, next)
		}
		if next == nil {
			step = -1
		}
		switch {
		case step > 0:
			page = next[0]
		case previous == nil:
			return
		default:
			page = previous[0]
		}
	}
}

func TestIdentitiesArePagedAcrossReplicas(t *testing.T) {
	replicas := []*fakeReplica{{name: "a"}, {name: "b"}, {name: "c"}}
	var byName, onNode []string
	for i := range 230 {
		pod := fmt.Sprintf("x/web-%03d", i)
		home := i * i / 700 % 3
		x := inUse(pod, byte(i), time.Duration(300-i)*time.Hour)
		x.Node = fmt.Sprint("n", i%2*9+1) // n1 or n10
		replicas[home].identities = append(replicas[home].identities, x)
		switch other := replicas[(home+1)%3]; i % 5 {
		case 0: // it has renewed since, and the old certificate sorts far from the new one
			other.identities = append(other.identities, inUse(pod, 0xff, time.Minute))
		case 1: // its agent is moving
			other.identities = append(other.identities, x)
		}
		if byName = append(byName, pod); i%2 == 0 {
			onNode = append(onNode, pod)
		}
	}
	get := browse(t, replicas[0].serve(t), replicas[1].serve(t), replicas[2].serve(t))
	const row = `cluster=">(.*?)</a>`
	byExpiry := slices.Clone(byName)
	slices.Reverse(byExpiry)
	walk(t, get, "identities", row, byName)
	walk(t, get, "identities?sort=expiry&expires=nonsense&after=nonsense", row, byExpiry)
	walk(t, get, "identities?q=WEB-1+example", row, byName[100:200])
	walk(t, get, "identities?node=n1", row, onNode)
	walk(t, get, "identities?after="+cursorOf(inUse("x/z", 0, 0)), row, byName)
	get("", `<a href="./identities">230</a>`)
	get("identities?q=abff", "No certificate in use matches", "Show all 230")
	get("identities?q=caf%E9", "No certificate in use matches") // not UTF-8
	get("identities?q="+strings.Repeat("a", 1025), "the limit is 1024")
}

func TestRefusalsArePagedAcrossReplicas(t *testing.T) {
	replicas := []*fakeReplica{{name: "a"}, {name: "b"}, {name: "c"}}
	var all []string
	now := time.Now()
	for i := range 230 {
		r := replicas[i*i/7000%3]
		detail := fmt.Sprintf("row-%03d", i)
		r.refusals = append(r.refusals, &adminv1.RecentRefusal{
			Detail: detail, Last: timestamppb.New(now.Add(-time.Duration(i) * time.Second)),
		})
		all = append(all, detail)
	}
	get := browse(t, replicas[0].serve(t), replicas[1].serve(t), replicas[2].serve(t))
	walk(t, get, "refusals?page=-1", `(row-\d{3})`, all)
	walk(t, get, "refusals?q=row-1", `(row-\d{3})`, all[100:200])
	get("refusals?page=9223372036854775807", "201–230 of 230")
}

func TestEachBarListsWhatItCounts(t *testing.T) {
	now := time.Now()
	for _, longest := range []time.Duration{0, time.Second, time.Minute, day, day + time.Second, 90 * day, 7300 * day} {
		count := func(q *adminv1.IdentityQuery) *adminv1.IdentityCounts {
			selector, err := paging.NewSelector(q)
			if err != nil {
				t.Fatal(err)
			}
			selector.Add(&adminv1.IdentityInUse{NotAfter: timestamppb.New(now.Add(-time.Second))})
			for i := range time.Duration(25) {
				selector.Add(&adminv1.IdentityInUse{NotAfter: timestamppb.New(now.Add(longest / 24 * i))})
			}
			_, counts := selector.Result()
			return counts
		}
		total := 0
		for _, b := range newHistogram(count(&adminv1.IdentityQuery{ExpiryBounds: expiryBounds(now)}), now, nil).Bars {
			q := new(adminv1.IdentityQuery)
			q.ExpiresAfter, q.ExpiresBy = rangeOf(matches(`expires=(.*)`, b.Link)[0]).bounds(now)
			if total += b.Count; int(count(q).Matching) != b.Count {
				t.Errorf("up to %s: bar %s counts %d and lists %d", longest, b.End(), b.Count, count(q).Matching)
			}
		}
		if total != 26 {
			t.Errorf("up to %s: the bars count %d of 26", longest, total)
		}
	}
}

func TestAnOversizedSearchIsTheClientsError(t *testing.T) {
	c, _ := newConsole(t)
	replica := &fakeReplica{name: "a", identities: []*adminv1.IdentityInUse{inUse("x/one", 1, time.Hour)}}
	c.servers.address = "replicas://" + replica.serve(t)
	cookie := request(c, c.URL()).Result().Cookies()[0]
	for _, page := range []string{"identities", "nodes", "access"} {
		for size, want := range map[int]int{1024: http.StatusOK, 1025: http.StatusBadRequest} {
			address := c.session.origin + cookie.Path + page + "?q=" + strings.Repeat("a", size)
			if w := request(c, address, func(r *http.Request) { r.AddCookie(cookie) }); w.Code != want {
				t.Errorf("%s, a search of %d bytes: status %d, want %d", page, size, w.Code, want)
			}
		}
	}
}
