package console

import (
	"maps"
	"net/url"
	"strconv"
	"strings"
)

// PageSize is the number of rows on a full page of a table.
const PageSize = 50

const maxPages = 1_000_000 // keeps the number of a row from overflowing

// Listing is one page of a table's rows.
type Listing[T any] struct {
	Rows []T
	Position
}

// Position is the place of a page among the others.
type Position struct {
	First, Last, Total int
	Previous, Next     string // links; empty at either end
}

// Paginate selects the page that the query names, or the nearest that exists.
func Paginate[T any](rows []T, path string, query url.Values) Listing[T] {
	return paginateFirst(rows, len(rows), path, query)
}

// paginateFirst selects a page from a table of total rows, of which rows holds only the first ones. They must reach to
// the end of that page.
func paginateFirst[T any](rows []T, total int, path string, query url.Values) Listing[T] {
	last := max(1, (total+PageSize-1)/PageSize)
	n := min(pageOf(query), last)
	from := min((n-1)*PageSize, len(rows))
	to := min(n*PageSize, len(rows))
	l := Listing[T]{rows[from:to], Position{First: from + 1, Last: to, Total: total}}
	if n > 1 {
		l.Previous = Link(path, query, "page", strconv.Itoa(n-1))
	}
	if n < last {
		l.Next = Link(path, query, "page", strconv.Itoa(n+1))
	}
	return l
}

// LinkByCursor sets the links to the previous and next pages from the cursors of this page's first and last rows. size
// is the number of rows on a full page. A link to the first page has no cursor, so that the first page is always full.
func (l *Listing[T]) LinkByCursor(size int, path string, query url.Values, first, last string) {
	if skipped := l.First - 1; skipped > size {
		l.Previous = Link(path, query, "after", "", "before", first)
	} else if skipped > 0 {
		l.Previous = Link(path, query, "after", "", "before", "")
	}
	if l.Last < l.Total {
		l.Next = Link(path, query, "before", "", "after", last)
	}
}

func pageOf(query url.Values) int { return min(max(integer(query.Get("page")), 1), maxPages) }

// Link returns a relative URL with the query. changes are pairs of a parameter's name and its new value. An empty value
// removes the parameter.
func Link(path string, query url.Values, changes ...string) string {
	changed := url.Values{}
	maps.Copy(changed, query)
	for i := 0; i < len(changes); i += 2 {
		changed.Set(changes[i], changes[i+1])
	}
	maps.DeleteFunc(changed, func(_ string, values []string) bool { return values[0] == "" })
	return strings.TrimSuffix("./"+path+"?"+changed.Encode(), "?")
}

// integer parses a query parameter; anything invalid is 0.
func integer(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}
