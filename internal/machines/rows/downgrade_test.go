package rows

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestEntriesReturnFromRowsAndMoveAgain(t *testing.T) {
	want := fleet(40, 10)
	c := newCluster(t, want)
	a := c.open("a")
	b := c.open("b")
	downgrade := func(d *document.Document) error {
		err := a.MoveInline(d)
		d.SetFormat(document.MaxFormat, "a test")
		return err
	}
	a.flush()
	check(t, a.hold.Change(t.Context(), downgrade))
	b.evict("vm1")
	delete(want, "vm1")
	if d := b.Document(); d.Format != document.MaxFormat || len(d.Machines) != len(want) {
		t.Fatalf("format %d, with %d machines in the document", d.Format, len(d.Machines))
	}
	check(t, a.hold.Change(t.Context(), func(d *document.Document) error {
		d.SetFormat(document.RowsFormat, "a test")
		_, err := d.Forget("b", time.Now()) // it has no status record
		return err
	}))
	a.flush() // the store still has the shard with vm1
	c.open("c").expect(want)

	a.put(fleet(50, 100<<10))
	if err := a.hold.Change(t.Context(), downgrade); err == nil || !strings.Contains(err.Error(), "remove some") {
		t.Errorf("with more than the document holds: %v", err)
	}
}
