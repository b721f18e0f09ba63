package xds

import (
	"slices"
	"strconv"
)

const maxFlights = 64 // limit of unanswered responses that are remembered

// Flights tracks the responses of a stream that await an ACK or NACK. The zero value is ready.
type Flights[I any] struct {
	nonce uint64
	open  []flight[I]
}

type flight[I any] struct {
	nonce string
	items []I
}

// Launch records the items of a response and returns its nonce.
func (f *Flights[I]) Launch(items []I) (nonce string) {
	f.nonce++
	nonce = strconv.FormatUint(f.nonce, 16)
	f.open = append(f.open, flight[I]{nonce, items})
	if len(f.open) > maxFlights {
		f.open = slices.Delete(f.open, 0, 1)
	}
	return nonce
}

// Land returns the items of the response with this nonce, or nil if it was already answered. Earlier responses are
// forgotten. If last is set, as for state of the world, only the latest nonce is valid, and any other is reported as
// stale by returning false. In delta xDS an answer applies to its own response, whatever was sent since.
func (f *Flights[I]) Land(nonce string, last bool) ([]I, bool) {
	if last && nonce != strconv.FormatUint(f.nonce, 16) {
		return nil, false
	}
	i := slices.IndexFunc(f.open, func(x flight[I]) bool { return x.nonce == nonce })
	if i < 0 { // a request that changes the names repeats the latest nonce
		return nil, true
	}
	items := f.open[i].items
	f.open = slices.Delete(f.open, 0, i+1)
	return items, true
}
