package evidence

import "github.com/chancery-project/chancery/internal/clock"

// clientState is the part of an entry that describes a client without an agent. Such a client acknowledges nothing, so
// only a later call shows that a response has arrived. Times are Unix milliseconds.
type clientState struct {
	caller         *Client // as of its last call
	renewer        *Client // as of its last call with Client.Renews; nil if it does not renew
	latest         *Leaf   // the certificate of the last call
	lastGeneration uint64  // the generation in the last response
	respondedAt    int64   // when the last response was sent
	confirmAfter   int64   // a call from this time on shows that the last response arrived
	serial         uint64  // of the last certificate; a call that presents it shows the same
	confirmedAt    int64   // when the last response that is known to have arrived was sent, or 0
	predecessor    uint64  // for a bearer, the consumer whose certificate it renewed
}

// isConfirmedBy reports whether a call shows that the last response arrived. It does if it presents that certificate,
// or comes too late to be a retry. shown is the serial of the certificate that it presents, if any.
func (c *clientState) isConfirmedBy(shown string, now int64) bool {
	setBack := now < c.respondedAt-clock.Tolerance.Milliseconds()
	noRetry := now >= c.confirmAfter || setBack
	return c.respondedAt > 0 && (noRetry || (shown != "" && serialKey(shown) == c.serial))
}

// responded records the response to a call.
func (c *clientState) responded(x Leaf, now int64) {
	c.lastGeneration = x.Generation
	c.respondedAt = now
	c.serial = serialKey(x.Serial)
	// A call in the first quarter of the certificate's lifetime may be a retry after a lost response.
	c.confirmAfter = now + max(x.NotAfter.UnixMilli()-now, 0)/4
}

// lastResponse returns the certificate of a client's last call. It is unknown for one that was recovered from the
// journal, which is among the absent holders.
func (c *clientState) lastResponse() (_ leaf, known bool) {
	if c.renewer == nil || c.latest == nil {
		return leaf{}, false
	}
	return leaf{c.latest.key(), uint32(c.latest.NotAfter.Unix()), c.respondedAt}, true
}
