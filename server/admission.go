package server

import (
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/internal/config"
)

// AdmissionConfig limits load. Concurrency and queueing are always bounded; rates apply only where they are set.
type AdmissionConfig struct {
	// MaxInFlight is the number of concurrent requests. Default 128.
	MaxInFlight int `json:"maxInFlight,omitempty"`
	// MaxQueue is the number of waiting requests. Default 10000.
	MaxQueue int `json:"maxQueue,omitempty"`
	// MaxWait is the longest wait in the queue. Default 5s. Agents time out after 15s, or 8s if they have other
	// servers.
	MaxWait string `json:"maxWait,omitempty"`
	// PerIdentity is a rate limit for each SPIFFE ID.
	PerIdentity RateConfig `json:"perIdentity,omitzero"`
	// PerNode is a rate limit for each node.
	PerNode RateConfig `json:"perNode,omitzero"`
	// Global is a rate limit for the server.
	Global RateConfig `json:"global,omitzero"`
}

// RateConfig is a token bucket.
type RateConfig struct {
	// PerSecond is the sustained rate. Required.
	PerSecond float64 `json:"perSecond"`
	// Burst defaults to `perSecond`, at least 1.
	Burst int `json:"burst,omitempty"`
}

// ParseAdmission validates the group `admission`.
func ParseAdmission(c AdmissionConfig) (admission.Config, error) {
	wait, err := config.Duration("admission.maxWait", c.MaxWait)
	if err != nil {
		return admission.Config{}, err
	}
	if c.MaxInFlight < 0 || c.MaxQueue < 0 {
		return admission.Config{}, errors.New(
			"admission: maxInFlight and maxQueue must not be negative; 0 or unset means the default")
	}
	for _, r := range []struct {
		name string
		rate RateConfig
	}{{"perIdentity", c.PerIdentity}, {"perNode", c.PerNode}, {"global", c.Global}} {
		if r.rate != (RateConfig{}) && (r.rate.PerSecond <= 0 || r.rate.Burst < 0) {
			return admission.Config{}, fmt.Errorf(
				"admission.%s: perSecond must be above 0 and burst must not be negative; omit %[1]s for no limit",
				r.name)
		}
	}
	return admission.Config{
		MaxInFlight: c.MaxInFlight, MaxQueue: c.MaxQueue, MaxWait: wait,
		PerIdentity: admission.Rate(c.PerIdentity), PerNode: admission.Rate(c.PerNode),
		Global: admission.Rate(c.Global),
	}, nil
}
