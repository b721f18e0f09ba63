package machine

import (
	"bytes"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// save writes the contacts to this replica's disk, at most once in an interval. Each line is "NAME UID
// UNIX-TIME".
func (c *contacts) save(interval time.Duration) {
	if c.file == "" || time.Since(c.saved) < interval {
		return
	}
	c.saved = time.Now()
	var data []byte
	for e, at := range c.snapshot(c.state.rows) {
		data = fmt.Appendln(data, e.name, e.uid, at.Unix())
	}
	if data != nil {
		_ = durable.Replace(c.file, data, 0o600) // the store has a coarse copy
	}
}

// load reads what save wrote. It skips damaged lines, and those of a clock that was ahead.
func (c *contacts) load(file string) {
	data, _ := infile.Read(file, 256<<20)
	for line := range bytes.Lines(data) {
		var e enrollment
		var at int64
		if _, err := fmt.Sscan(string(line), &e.name, &e.uid, &at); err == nil && at <= time.Now().Unix() {
			c.last[e] = time.Unix(at, 0).UTC()
		}
	}
}
