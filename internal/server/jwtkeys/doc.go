// Package jwtkeys manages the keys that sign JWT-SVIDs: their life cycle, their delivery to agents, OIDC discovery and
// the admin service.
//
// A key is prepared, active, retiring and then removed. Each replica confirms a prepared key in the authority document
// once its agents have it, and a retiring key once it has stopped signing with it. The leader moves a key on when every
// live replica has confirmed it and the latest deadline that they set has passed. A replica that is cut off from the
// store therefore holds back the removal of the key that it still signs with.
//
// While no key is active, as at the start or after a taint, waiting would be an outage for everyone. A prepared key is
// then activated within seconds, whatever has been confirmed.
package jwtkeys
