package consumers

// Join is JoinFor the process itself.
func (t *Table) Join(p Process, api string) *Stream { return t.JoinFor(p, "", api) }
