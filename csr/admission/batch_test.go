package admission

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestReissueLeavesHalfOfEachBurstToNewPods(t *testing.T) {
	r := Rate{PerSecond: 1, Burst: 10}
	for want, c := range map[Scope]Config{
		IdentityScope: {PerIdentity: r}, NodeScope: {PerNode: r}, ServerScope: {Global: r},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := New(c)
			for _, expiry := range []time.Time{time.Now().Add(time.Hour), {}} {
				for n := range 6 {
					refused, scope := a.Allow(Request{Node: "n", Identity: "i", Expiry: expiry}, true)
					if (refused != nil) != (n == 5) || (refused != nil && scope != want) {
						t.Errorf("%+v, request %d with expiry %s: %v in scope %d", c, n, expiry, refused, scope)
					}
				}
			}
		})
	}
}

func TestABatchYieldsToNewPodsButNotToRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(Config{MaxInFlight: 1})
		if !a.TryEnter() || a.TryEnter() {
			t.Fatal("there is not exactly one slot")
		}
		var order []string
		queue := func(name string, expiry time.Time) {
			go func() {
				if err := a.Acquire(t.Context(), Request{Node: name, Expiry: expiry}); err != nil {
					t.Error(err)
					return
				}
				order = append(order, name)
				a.Release()
			}()
			synctest.Wait()
		}
		queue("renewal", time.Now().Add(time.Hour))
		a.Yield()
		order = append(order, "batch")
		queue("new pod", time.Time{})
		a.Yield()
		order = append(order, "batch")
		a.Release()
		synctest.Wait()
		if want := []string{"batch", "new pod", "batch", "renewal"}; !slices.Equal(order, want) {
			t.Errorf("got %q, want %q", order, want)
		}
		if inFlight, queued, _ := a.State(); inFlight+queued != 0 {
			t.Errorf("%d in flight and %d queued afterwards", inFlight, queued)
		}
	})
}
