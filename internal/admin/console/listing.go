package console

import (
	"maps"
	"net/url"
	"strconv"
	"strings"
)

const pageSize = 50

// listing is one page of a table's rows.
type listing[T any] struct {
	Rows               []T
	First, Last, Total int
	Previous, Next     string // links; empty at either end
}

// paginate selects the page that the query names, or the nearest that exists.
func paginate[T any](rows []T, path string, query url.Values) listing[T] {
	last := max(1, (len(rows)+pageSize-1)/pageSize)
	n := min(max(integer(query.Get("page")), 1), last)
	from, to := (n-1)*pageSize, min(n*pageSize, len(rows))
	l := listing[T]{Rows: rows[from:to], First: from + 1, Last: to, Total: len(rows)}
	if n > 1 {
		l.Previous = link(path, query, "page", strconv.Itoa(n-1))
	}
	if n < last {
		l.Next = link(path, query, "page", strconv.Itoa(n+1))
	}
	return l
}

// link returns a relative URL with the query, in which the named parameters are replaced. An empty value removes one.
func link(path string, query url.Values, changes ...string) string {
	changed := url.Values{}
	maps.Copy(changed, query)
	for i := 0; i < len(changes); i += 2 {
		changed.Set(changes[i], changes[i+1])
	}
	maps.DeleteFunc(changed, func(_ string, values []string) bool { return values[0] == "" })
	return strings.TrimSuffix("./"+path+"?"+changed.Encode(), "?")
}

// search holds the words that a row must all contain, in any case.
type search []string

func searchOf(query url.Values) search { return strings.Fields(strings.ToLower(query.Get("q"))) }

func (s search) matches(fields ...string) bool {
	if len(s) == 0 {
		return true
	}
	text := strings.ToLower(strings.Join(fields, " "))
	for _, word := range s {
		if !strings.Contains(text, word) {
			return false
		}
	}
	return true
}
