package rows

import (
	"bytes"
	"time"
)

// filtered is a reader whose lists have only some rows.
type filtered struct {
	Reader
	keep func(*row) bool
}

// each visits the rows that keep accepts. It calls keep outside of the table's lock, because it may decode every row.
func (v filtered) each(prefix string, tags []Tag, visit func(*row)) {
	var all []*row
	v.Reader.each(prefix, tags, func(r *row) { all = append(all, r) })
	for _, r := range all {
		if v.keep(r) {
			visit(r)
		}
	}
}

// Where returns a reader whose lists have only the entries that keep accepts. It decodes only the rows whose JSON contains
// a text, which may be empty.
func (k Kind[T]) Where(v Reader, text string, keep func(name string, entry *T) bool) Reader {
	wanted := []byte(text)
	return filtered{v, func(r *row) bool {
		return bytes.Contains(r.Value, wanted) && keep(r.Key[len(k.prefix):], k.decode(r))
	}}
}

// Window returns a page of unexpired entries, selected by its position, and counts the entries before and after it. If
// skip is beyond the end, it returns the last page. The size must be positive.
func (k Kind[T]) Window(v Reader, skip, size int, tags ...Tag) (page []Entry[T], before, after int) {
	now := time.Now().UnixMilli()
	total := 0
	counted := filtered{v, func(r *row) bool {
		if r.expired(now) {
			return false
		}
		total++
		return true
	}}
	first := k.sorted(counted, tags, skip+size, func(*row) bool { return true })
	if skip >= total {
		skip = max(total-1, 0) / size * size
	}
	return k.entries(first[skip:]), skip, total - len(first)
}
