package statusrecord

import (
	"strings"
	"testing"
)

// A server with a large log searches it for a while before its first record. A restart would only repeat that.
func TestResealAsksToWaitForTheFirstRecord(t *testing.T) {
	inYard(t, func(y *yard) {
		b := Open(y.open("a").config)
		if err := b.Reseal(y.ctx, []string{"a"}); err == nil || !strings.Contains(err.Error(), "try again shortly") {
			y.t.Errorf("before the first note: %v", err)
		}
		b.Own(func(*Record) {})
		if err := b.Reseal(y.ctx, []string{"a"}); err != nil {
			y.t.Error(err)
		}
	})
}
