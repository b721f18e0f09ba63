package siblings

import (
	"time"

	"github.com/chancery-project/chancery/trust"
)

// Under foresees the CRLs from files, once a bundle has replaced the present one. usable are those that the files have
// now and that verify then. dropped are those of the siblings whose files do not verify as a whole.
func (s *Set) Under(b *trust.Bundle, now time.Time) (usable, dropped [][]byte) {
	for _, src := range s.polled() {
		if len(src.Files) == 0 {
			continue
		}
		st := src.state.Load()
		lists := st.good
		if st.err != nil || lists == nil { // the present roots may be why the files were refused
			if read, err := readFiles(src.Files...); err == nil {
				lists = read
			}
		}
		if lists == nil {
			continue
		}
		// Each CRL of the adopted file is used by itself.
		if _, err := lists.current(b, false, now); err == nil || src.optional {
			usable = append(usable, lists.CRLs...)
		} else {
			dropped = append(dropped, lists.CRLs...)
		}
	}
	return usable, dropped
}
