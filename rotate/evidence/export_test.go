package evidence

// SetLimit lowers the number of consumers that are tracked individually.
func (l *Ledger) SetLimit(n int64) { l.table.limit.Store(n) }
