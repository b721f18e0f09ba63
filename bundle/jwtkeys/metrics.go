package jwtkeys

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/document"
)

var (
	keysDesc = prometheus.NewDesc("chancery_jwt_keys",
		"JWT keys in the authority document, by state.", []string{"state"}, nil)
	ageDesc = prometheus.NewDesc("chancery_jwt_active_key_age_seconds",
		"Time for which the active JWT key has been signing.", nil, nil)
	behindDesc = prometheus.NewDesc("chancery_jwt_agents_behind",
		"Connected agents that have not acknowledged the current JWT keys.", nil, nil)
)

// metrics reports nothing on a server that has no JWT keys and is not configured for them.
type metrics struct{ c *Controller }

func (metrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- keysDesc
	ch <- ageDesc
	ch <- behindDesc
}

func (m metrics) Collect(ch chan<- prometheus.Metric) {
	s := currentState(m.c.env.Authority)
	if m.c.settings == nil && len(s.JWTKeys) == 0 {
		return
	}
	counts := map[document.JWTKeyState]float64{
		document.JWTPrepared: 0, document.JWTActive: 0, document.JWTRetiring: 0, document.JWTTainted: 0,
	}
	for _, k := range s.JWTKeys {
		counts[k.State]++
	}
	for state, n := range counts {
		ch <- prometheus.MustNewConstMetric(keysDesc, prometheus.GaugeValue, n, string(state))
	}
	if k := s.JWTKeys.In(document.JWTActive); k != nil {
		ch <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, time.Since(k.Since).Seconds())
	}
	ch <- prometheus.MustNewConstMetric(behindDesc, prometheus.GaugeValue, float64(m.c.publisher.agentsBehind()))
}
