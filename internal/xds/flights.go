package xds

import (
	"slices"
	"strconv"
)

const maxFlights = 64 // responses without an answer that are remembered

// Flights are the responses of a stream that await their ACK or NACK. The zero value has none.
type Flights[I any] struct {
	nonce uint64
	open  []flight[I]
}

type flight[I any] struct {
	nonce string
	items []I
}

// Launch gives a response its nonce and remembers what is in it.
func (f *Flights[I]) Launch(items []I) (nonce string) {
	f.nonce++
	nonce = strconv.FormatUint(f.nonce, 16)
	if f.open = append(f.open, flight[I]{nonce, items}); len(f.open) > maxFlights {
		f.open = slices.Delete(f.open, 0, 1)
	}
	return nonce
}

// Land returns what was in the response with this nonce (nil if that has been answered before), and false if the answer is stale. State of
// the world (last): it is stale unless it is to the last response. Delta: it counts for its own response, whatever was sent since.
func (f *Flights[I]) Land(nonce string, last bool) ([]I, bool) {
	if last && nonce != strconv.FormatUint(f.nonce, 16) {
		return nil, false
	}
	i := slices.IndexFunc(f.open, func(x flight[I]) bool { return x.nonce == nonce })
	if i < 0 { // a request with new names goes under the nonce of the last response
		return nil, true
	}
	items := f.open[i].items
	f.open = slices.Delete(f.open, 0, i+1)
	return items, true
}
