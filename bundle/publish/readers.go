package publish

// IstioCRLs returns a function that reports which of a cluster's Istio proxies get CRLs. p may be nil.
func (p *Publisher) IstioCRLs() func(cluster string) (ztunnel, sidecars bool) {
	return func(cluster string) (ztunnel, sidecars bool) {
		if p == nil || p.crls == nil || p.cluster != cluster {
			return false, false
		}
		crls := p.crls.Current()
		return crls != nil && crls.Ztunnel != "", crls != nil && (crls.Sidecars != "" || crls.SidecarsOnRevocation)
	}
}
