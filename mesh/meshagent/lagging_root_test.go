package meshagent

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestClustersFollowTheSVID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l laggingRoot
		never := make(chan struct{})
		if root, _ := l.follow("old", never); root != "old" {
			t.Errorf("the first root is %q", root)
		}
		began := time.Now()
		root, changed := l.follow("new", never)
		<-changed
		if root != "old" || time.Since(began) != rootLag {
			t.Errorf("%q was shown for %s", root, time.Since(began))
		}
		if root, _ := l.follow("new", never); root != "new" {
			t.Errorf("after the delay, the root is %q", root)
		}
	})
}
