package kube

// Trouble is Err.
//
// Deprecated: use Err.
func (p *Publisher) Trouble() error { return p.Err() }
