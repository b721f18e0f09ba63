package machine

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestSurveyCountsFromTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		began := time.Now()
		change := func(change func(*document.Document)) {
			f.elsewhere(t, change)
			f.env.Replica.Refresh(t.Context())
		}
		expect := func(want string) {
			t.Helper()
			s := f.Survey(t.Context(), func(name string) bool { return name == "here" })
			var all []string
			for _, m := range s.GetUnconnected() {
				all = append(all, fmt.Sprint(m.GetName(), " ", m.GetUnseenSeconds(), m.GetExpires(), m.GetMissedRecovery()))
			}
			slices.Sort(all)
			if got := fmt.Sprint(s.GetEnrolled(), all); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		expect("0 []")
		change(func(d *document.Document) {
			for name, expires := range map[string]time.Time{
				"here": {}, "vm": {}, "job": began.Add(time.Hour), "ended": began.Add(time.Second),
			} {
				put(&d.Machines, name, &document.Machine{
					UID: "1", Key: make([]byte, ed25519.PublicKeySize), Path: "/" + name, Enrolled: began, Expires: expires,
				})
			}
		})
		time.Sleep(time.Minute)
		f.Authenticator.Seen("vm", "1")
		time.Sleep(time.Second)
		expect("3 [job 61 true false vm 1 false false]")

		change(func(d *document.Document) {
			d.Of(f.env.Replica.Domain()).Recovered = &document.Recovered{Time: time.Now()}
		})
		expect("3 [job 61 true true vm 1 false true]")
		time.Sleep(time.Second)
		f.Authenticator.Seen("vm", "1")
		expect("3 [job 62 true true vm 0 false false]")

		// The return is stored long before an ordinary contact, so a restarted or another replica knows of it.
		if err := f.contacts.store(t.Context()); err != nil {
			t.Fatal(err)
		}
		clear(f.contacts.last)
		expect("3 [job 62 true true vm 0 false false]")
	})
}
