package health

// presenceEntries are the findings about what should exist, and does not answer.
var presenceEntries = []Entry{
	{"leader.missing", criticals,
		"No replica has led for 30 s, because the holder of the lease does not. Rotations, renewals of the issuer " +
			"and new JWT keys wait meanwhile.",
		"Read the named replica's log, and stop it or delete its pod. Another replica takes the lease within 20 s. " +
			"If it has the sealing key from before a recovery, also end its sessions at the store."},
	{"machine.absent", warns,
		"The agent of an enrolled machine is connected to no replica. Its workloads miss revocations and new roots, " +
			"and their SVIDs expire.",
		"Run `chancery doctor` on the machine. If it is gone for good, run `chancery machine evict NAME`. If such " +
			"machines come and go, give their method a `lifetime`, or set `machines.purgeAfter`."},
	{"workload.stale", both,
		"Running workloads were not delivered a current SVID, whatever the cause. Warning below a sixth of its " +
			"lifetime; critical after expiry, and under a removed root or a tainted key.",
		"Fix the cause that this or another finding states, or restart what it names. `chancery why NAMESPACE/POD` " +
			"or `chancery why MACHINE` has the details."},
	{"pod.waiting", warns,
		"Scheduled pods have not got their volumes or a ready proxy from Chancery, whatever the cause.",
		"`kubectl describe pod` shows the kubelet's errors, and `chancery why NAMESPACE/POD` " +
			"checks the agent. The CSIDriver csi.chancery.dev must exist."},
	{"proxy.crashing", warns,
		"The proxy or sidecar agent of running pods keeps crashing, or does not start again. While a proxy is down, " +
			"its pod's connections fail. The finding ends when the container has stayed up for 10 " +
			"minutes, and for twice its last run.",
		"After OOMKilled, raise the container's memory limit as the finding says. Otherwise read `kubectl logs " +
			"--previous POD -c CONTAINER`, and the pod's events."},
	{"proxy.not-injected", warns,
		"Running pods ask for a proxy by their own or their Namespace's label, and have none. Anyone can call them.",
		"If the webhook chancery-inject is missing, upgrade the release. Then replace the pods, as with `kubectl " +
			"rollout restart`."},
	{"injection.failing", criticals,
		"The API server cannot use the injection webhook, so it refuses every new pod that opts in. Only commands " +
			"with a `kubernetes://` address check this, by a dry run with your credentials.",
		"Check the Service chancery-inject, and that the API server may reach its port. Upgrading the release " +
			"restores deleted objects."},
	{"scope.unhealthy", warns, "A machine or pod in your scope has a problem. Only a scoped admin gets this finding.",
		"Run `chancery why NAME` for all its checks."},
	{"recovery.absent-machines", warns,
		"These machines have not reached the CA since its recovery from a theft. They still trust the stolen root, " +
			"and may be connected to the thief.",
		"Let each agent reach the recovered servers; its log says why it does not. If a machine is gone for good, " +
			"run `chancery machine evict NAME`."},
}
