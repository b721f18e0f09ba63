package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/paging"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/diagnose/console/consoletest"
)

func TestIdentitiesArePagedAcrossReplicas(t *testing.T) {
	replicas := []*fakeReplica{{Name: "a"}, {Name: "b"}, {Name: "c"}}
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
	consoletest.Walk(t, get, "identities", row, byName)
	consoletest.Walk(t, get, "identities?sort=expiry&expires=nonsense&after=nonsense", row, byExpiry)
	consoletest.Walk(t, get, "identities?q=WEB-1+example", row, byName[100:200])
	consoletest.Walk(t, get, "identities?node=n1", row, onNode)
	consoletest.Walk(t, get, "identities?after="+cursorOf(inUse("x/z", 0, 0)), row, byName)
	get("", `<a href="./identities">230</a>`)
	get("identities?q=abff", "No certificate in use matches", "Show all 230")
	get("identities?q=caf%E9", "No certificate in use matches") // not UTF-8
	get("identities?q="+strings.Repeat("a", 1025), "the limit is 1024")
}

func TestRefusalsArePagedAcrossReplicas(t *testing.T) {
	replicas := []*fakeReplica{{Name: "a"}, {Name: "b"}, {Name: "c"}}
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
	consoletest.Walk(t, get, "refusals?page=-1", `(row-\d{3})`, all)
	consoletest.Walk(t, get, "refusals?q=row-1", `(row-\d{3})`, all[100:200])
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
			q.ExpiresAfter, q.ExpiresBy = rangeOf(consoletest.Matches(`expires=(.*)`, b.Link)[0]).bounds(now)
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
	replica := &fakeReplica{Name: "a", identities: []*adminv1.IdentityInUse{inUse("x/one", 1, time.Hour)}}
	browser := signIn(t, replica.serve(t))
	for _, page := range []string{"identities", "nodes"} {
		for size, want := range map[int]int{1024: http.StatusOK, 1025: http.StatusBadRequest} {
			if w := browser.Get(page + "?q=" + strings.Repeat("a", size)); w.Code != want {
				t.Errorf("%s, a search of %d bytes: status %d, want %d", page, size, w.Code, want)
			}
		}
	}
}
