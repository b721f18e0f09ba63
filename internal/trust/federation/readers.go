package federation

import "time"

// EarlierReaders names nobody.
func (d *Controller) EarlierReaders(time.Time) []string { return nil }
