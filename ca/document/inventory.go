package document

import "bytes"

// Inventory is what a downstream server has reported of its peers and machines.
type Inventory struct {
	Reported bool `json:"reported,omitempty"`
	// Peers names its own federated trust domains that are not known to follow the fleet's roots, separated by spaces.
	Peers    string `json:"peers,omitempty"`
	Endpoint bool   `json:"endpoint,omitempty"` // it has a bundle endpoint, which they may read
	// Machines holds the paths of its machines' IDs, compressed. It is empty, and Omitted is set, if they do not fit.
	Machines []byte `json:"machines,omitempty"`
	Omitted  bool   `json:"omitted,omitempty"`
	// Pin is its CA pin, if it exchanges global Services with other clusters.
	Pin string `json:"pin,omitempty"`
}

// Equal reports whether two inventories have the same content.
func (v Inventory) Equal(o Inventory) bool {
	return v.Reported == o.Reported && v.Peers == o.Peers && v.Endpoint == o.Endpoint && v.Omitted == o.Omitted &&
		v.Pin == o.Pin && bytes.Equal(v.Machines, o.Machines)
}
