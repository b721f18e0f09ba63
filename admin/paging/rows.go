package paging

// Nearest returns the limit rows that are nearest to a cursor. The rows are sorted, and all come after the cursor or,
// with backward, before it.
func Nearest[T any](rows []T, limit uint32, backward bool) []T {
	n := int(min(int64(len(rows)), int64(limit)))
	if backward {
		return rows[len(rows)-n:]
	}
	return rows[:n]
}
