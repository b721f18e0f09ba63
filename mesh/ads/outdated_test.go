package ads

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

func TestARefusalForAnotherReasonIsLoggedToo(t *testing.T) {
	var x refusals
	if !x.add("shop/web", "", "its Envoy is too old") || !x.add("shop/web", "", errOldBootstrap) {
		t.Error("the second reason does not count as new")
	}
}

func TestARefusalLastsWhileTheProxyKeepsTrying(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{})
		for attempt := range 30 {
			for i := range 2 * maxRefusalNotices {
				first := s.refusals.add(fmt.Sprint("shop/web-", i), fmt.Sprint("uid-", i), errOldBootstrap)
				if first != (attempt == 0) {
					t.Fatalf("attempt %d counts as the first: %v", attempt, first)
				}
			}
			time.Sleep(2 * time.Second)
			if lines := s.Refusals(); len(lines) != maxRefusalNotices {
				t.Fatalf("the agent reports %q", lines)
			}
		}
		// The notices leave this pod out.
		if got := s.RefusedProxies("uid-9"); len(got) != 1 || got["shop/web-9"] != string(errOldBootstrap) {
			t.Errorf("the report on one pod has %q", got)
		}
		if got := s.RefusedProxies("uid-current"); len(got) > 0 {
			t.Errorf("the report on another pod has %q", got)
		}
		time.Sleep(refusalLasts)
		if lines := s.Refusals(); len(lines) > 0 {
			t.Errorf("after the proxies have gone, the agent reports %q", lines)
		}
	})
}
