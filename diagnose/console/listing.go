package console

import (
	"maps"
	"net/url"
	"strconv"
	"strings"
)

const (
	pageSize = 50
	maxPages = 1_000_000 // keeps the number of a row from overflowing
)

// listing is one page of a table's rows.
type listing[T any] struct {
	Rows []T
	position
}

// position is the place of a page among the others.
type position struct {
	First, Last, Total int
	Previous, Next     string // links; empty at either end
}

// paginate selects the page that the query names, or the nearest that exists.
func paginate[T any](rows []T, path string, query url.Values) listing[T] {
	return paginateFirst(rows, len(rows), path, query)
}

// paginateFirst selects a page from a table of total rows, of which rows holds only the first ones. They must reach to
// the end of that page.
func paginateFirst[T any](rows []T, total int, path string, query url.Values) listing[T] {
	last := max(1, (total+pageSize-1)/pageSize)
	n := min(pageOf(query), last)
	from := min((n-1)*pageSize, len(rows))
	to := min(n*pageSize, len(rows))
	l := listing[T]{rows[from:to], position{First: from + 1, Last: to, Total: total}}
	if n > 1 {
		l.Previous = link(path, query, "page", strconv.Itoa(n-1))
	}
	if n < last {
		l.Next = link(path, query, "page", strconv.Itoa(n+1))
	}
	return l
}

// linkByCursor sets the links to the previous and next pages from the cursors of this page's first and last rows. size
// is the number of rows on a full page. A link to the first page has no cursor, so that the first page is always full.
func (l *listing[T]) linkByCursor(size int, path string, query url.Values, first, last string) {
	if skipped := l.First - 1; skipped > size {
		l.Previous = link(path, query, "after", "", "before", first)
	} else if skipped > 0 {
		l.Previous = link(path, query, "after", "", "before", "")
	}
	if l.Last < l.Total {
		l.Next = link(path, query, "before", "", "after", last)
	}
}

func pageOf(query url.Values) int { return min(max(integer(query.Get("page")), 1), maxPages) }

// link returns a relative URL with the query. changes are pairs of a parameter's name and its new value. An empty value
// removes the parameter.
func link(path string, query url.Values, changes ...string) string {
	changed := url.Values{}
	maps.Copy(changed, query)
	for i := 0; i < len(changes); i += 2 {
		changed.Set(changes[i], changes[i+1])
	}
	maps.DeleteFunc(changed, func(_ string, values []string) bool { return values[0] == "" })
	return strings.TrimSuffix("./"+path+"?"+changed.Encode(), "?")
}
