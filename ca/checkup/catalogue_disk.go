package checkup

func init() {
	Catalogue = append(Catalogue, []Entry{
		{"agent.disk", warns,
			"An agent cannot write one of its files. It delivers new SVIDs only while it reaches a server. After a " +
				"restart it may load outdated state, and rotations wait until its SVIDs expire.",
			"Free or repair the disk with the named file, or delete a damaged cache key. The agent needs no restart " +
				"(docs/reference/outages.md#an-agents-disk)."},
		{"agent.undelivered", both,
			"A connected workload lacks the SVID that its agent has for it. Critical if it has no valid one, or if " +
				"the agent has lost its socket.",
			"Fix the stated cause, and restart a program that hangs. `chancery why NAMESPACE/POD` or `chancery why " +
				"MACHINE` has the details."},
		{"machine.copied", warns,
			"Two running agents use one enrollment, so the machine was cloned or its key was stolen. Both get its " +
				"identities.",
			"On a clone, stop the agent, empty its state directory and join under another name. If an address is " +
				"not yours, run `chancery machine evict NAME`, and enroll the machine again."},
	}...)
}
