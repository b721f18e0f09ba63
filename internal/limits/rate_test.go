package limits

import (
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestRateKeepsFewKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRate[int](time.Second, 1)
		allowed := 0
		for key := range 3 * maxKeys {
			if _, ok := r.Allow(key); ok {
				allowed++
			}
		}
		if allowed != maxKeys+1 || len(r.keys) != maxKeys {
			t.Errorf("%d allowed, %d keys", allowed, len(r.keys))
		}
		time.Sleep(2 * time.Second)
		if _, ok := r.Allow(-1); !ok || len(r.keys) != 1 {
			t.Errorf("idle keys were not forgotten: %d", len(r.keys))
		}
	})
}

// In a flood of keys, a new key has its own burst, and a key that has used up its burst does not get a new one.
func TestSeparateRateKeepsTheEmptiestBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity, heavy = 100, -1
		r := NewSeparateRate[int](1, 2, capacity)
		r.Allow(heavy)
		r.Allow(heavy)
		for key := range 10 * capacity {
			if _, ok := r.Allow(key); !ok {
				t.Fatalf("key %d was refused because of other keys", key)
			}
			if n := len(r.keys); n > capacity || n < min(key, capacity/2) {
				t.Fatalf("%d buckets after key %d", n, key)
			}
		}
		if _, ok := r.Allow(heavy); ok {
			t.Error("the key with the fewest tokens was forgotten")
		}
	})
}

func TestWindowRateReportsRefusalsWhenTheWindowCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		reported := map[string]int{}
		r := NewWindowRate(time.Hour, 3, func(key string, refused int) {
			mu.Lock()
			defer mu.Unlock()
			reported[key] += refused + 1000 // so that each call shows
		})
		check := func(key string, events, wantAllowed int, wantReported map[string]int) {
			t.Helper()
			synctest.Wait()
			allowed := 0
			for range events {
				if _, ok := r.Allow(key); ok {
					allowed++
				}
			}
			mu.Lock()
			defer mu.Unlock()
			if allowed != wantAllowed || !maps.Equal(reported, wantReported) {
				t.Errorf("%s: %d allowed, %v reported; want %d, %v", key, allowed, reported, wantAllowed, wantReported)
			}
		}
		check("noisy", 5, 3, nil)
		check("quiet", 3, 3, nil)
		time.Sleep(time.Hour - time.Second)
		check("noisy", 2, 0, nil)
		time.Sleep(time.Second)
		check("noisy", 3, 3, map[string]int{"noisy": 1004})
		time.Sleep(time.Hour)
		check("noisy", 0, 0, map[string]int{"noisy": 1004})
		if len(r.keys) != 0 {
			t.Errorf("%d keys outlived their windows", len(r.keys))
		}
	})
}
