package board

// Trouble is Rejections.
//
// Deprecated: use Rejections.
func (b *Board) Trouble() map[string]string { return b.Rejections() }
