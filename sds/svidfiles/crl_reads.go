package svidfiles

// CRLsRead reports whether another process is seen to have read the current set's crl.pem.
func (w *Writer) CRLsRead() bool {
	set, err := w.dir.current()
	if err != nil {
		return false
	}
	defer set.close()
	read, _ := set.wasRead(crlFile)
	return read
}
