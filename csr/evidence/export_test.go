package evidence

// SetLimit lowers the number of consumers that are known one by one.
func (l *Ledger) SetLimit(n int64) { l.limit.Store(n) }
