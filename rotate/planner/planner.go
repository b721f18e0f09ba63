package planner

// Planner judges the rotations of one CA. It makes plans and reports the status, and each of its exported fields judges
// one aspect. All are safe for concurrent use.
type Planner struct {
	NewRoots    *NewRoots
	Readers     *Readers
	CRLGaps     *CRLGaps
	Gatherer    *Gatherer
	Issuers     *IssuerCheck
	Cross       *CrossSigning
	Linkerd     *LinkerdPods
	Dependents  *Dependents
	Policy      *Policy
	CrossAdvice *CrossAdvice
	Hierarchy   *Hierarchy
	Migrations  *Migrations
	Checker     *Checker
	Prospects   *Prospects
	Notes       *Notes

	config     *Config
	lifetimes  *lifetimes
	absent     *absentWaits
	chains     *chainCheck
	algorithms *algorithmCheck
	restarts   *restartPlans
	outliner   *outliner
}

// New returns a planner, which keeps c. Each part uses only those that are created before it.
func New(c *Config) *Planner {
	pl := &Planner{config: c}
	pl.NewRoots = &NewRoots{config: c}
	pl.lifetimes = &lifetimes{config: c}
	pl.Readers = &Readers{config: c, lifetimes: pl.lifetimes}
	pl.absent = &absentWaits{config: c, lifetimes: pl.lifetimes}
	pl.CRLGaps = &CRLGaps{config: c, roots: pl.NewRoots}
	pl.chains = &chainCheck{config: c, roots: pl.NewRoots, crlGaps: pl.CRLGaps}
	pl.Gatherer = &Gatherer{config: c, readers: pl.Readers, chains: pl.chains, crlGaps: pl.CRLGaps}
	pl.algorithms = &algorithmCheck{config: c, gatherer: pl.Gatherer, roots: pl.NewRoots}
	pl.Issuers = &IssuerCheck{
		config: c, readers: pl.Readers, chains: pl.chains, crlGaps: pl.CRLGaps, algorithms: pl.algorithms,
	}
	pl.Cross = &CrossSigning{config: c}
	pl.Linkerd = &LinkerdPods{config: c, cross: pl.Cross}
	pl.Dependents = &Dependents{config: c, linkerd: pl.Linkerd, cross: pl.Cross}
	pl.Policy = &Policy{config: c, dependents: pl.Dependents}
	pl.CrossAdvice = &CrossAdvice{
		config: c, cross: pl.Cross, dependents: pl.Dependents, policy: pl.Policy, linkerd: pl.Linkerd,
		algorithms: pl.algorithms,
	}
	intermediates := &intermediateCheck{config: c}
	pl.Hierarchy = &Hierarchy{
		config: c, gatherer: pl.Gatherer, dependents: pl.Dependents, roots: pl.NewRoots, intermediates: intermediates,
	}
	pl.Migrations = &Migrations{config: c, algorithms: pl.algorithms, gatherer: pl.Gatherer}
	pl.Checker = &Checker{
		config: c, roots: pl.NewRoots, hierarchy: pl.Hierarchy, intermediates: intermediates, cross: pl.Cross,
		chains: pl.chains, crlGaps: pl.CRLGaps, dependents: pl.Dependents, migrations: pl.Migrations,
		policy: pl.Policy,
	}
	pl.restarts = &restartPlans{config: c, linkerd: pl.Linkerd}
	pl.outliner = &outliner{
		config: c, checker: pl.Checker, readers: pl.Readers, lifetimes: pl.lifetimes, restarts: pl.restarts,
	}
	pl.Prospects = &Prospects{
		config: c, outliner: pl.outliner, readers: pl.Readers, absent: pl.absent, lifetimes: pl.lifetimes,
		linkerd: pl.Linkerd, algorithms: pl.algorithms, cross: pl.Cross, crossAdvice: pl.CrossAdvice,
		restarts: pl.restarts,
	}
	pl.Notes = &Notes{
		config: c, migrations: pl.Migrations, crossAdvice: pl.CrossAdvice, algorithms: pl.algorithms,
		absent: pl.absent, roots: pl.NewRoots, crlGaps: pl.CRLGaps, cross: pl.Cross,
	}
	return pl
}
