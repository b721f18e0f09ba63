package simulation

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// This file has the steps that only scripts take.

// expect takes a step, and fails if it is refused.
func (s *sim) expect(step []string) bool {
	if !s.try(step) {
		s.fail("effect: refused", "%s", Step(step))
	}
	return true
}

// refuse takes a step, and fails unless it is refused.
func (s *sim) refuse(step []string) bool {
	if s.try(step) {
		s.fail("effect: not refused", "%s", Step(step))
	}
	return true
}

func (s *sim) try(step Step) bool {
	op := operationNamed(step[0])
	if op == nil {
		s.T.Fatalf("%s: no such operation", step)
	}
	return s.aroundSharing(step[0], func() bool { return op.do(s, step[1:]) })
}

// hasSVID reports whether an agent's workload is entitled to an SVID, and has a valid one.
func (s *sim) hasSVID(args []string) bool {
	w := s.workloadOn(args[0])
	return w != nil && w.honest() && s.lacksSVID(w) == nil
}

var advisedRotation = regexp.MustCompile("`chancery (rotate start [^`]+)`")

// rotateAsAdvised asks for a rotation of the issuer, and runs the command that the refusal names.
func (s *sim) rotateAsAdvised(c *site, _ []string) bool {
	advice := advisedRotation.FindStringSubmatch(s.run(c, "rotate", "start", "--issuer").err)
	if advice == nil {
		return false
	}
	started, _ := s.startRotation(c, strings.Fields(advice[1])...)
	return started != nil
}

// breakFiles damages a server's plugged-in issuer, which it survives, and then restarts it.
func (s *sim) breakFiles(c *site, _ []string) bool {
	r := c.Replicas[0]
	r.Write("ca/ca-cert.pem", "damaged")
	s.wait(10 * time.Second)
	s.start(c, r.Host)
	if !r.Running() {
		s.fail("recovered: restart", "%s does not start with the files that it had rejected", r.Name)
	}
	return true
}

// stealCluster runs a copy of a cluster with a pod of its own, and has the parent replace the stolen issuer as the
// manual says. After a time, the parent's workloads must reject that pod.
func (s *sim) stealCluster(c *site, args []string) bool {
	if c.parent == nil || !s.backUp(c) {
		return false
	}
	copied := s.runCopy(c, strconv.Itoa(len(c.backups)))
	if copied == nil {
		return false
	}
	s.sleep(5 * time.Second)
	thief := copied.NewPod("thief", "shop/web")
	s.await(thief.Start)
	s.wait(10 * time.Second)
	var added invitation
	command := append(s.addCommand(c.Name), "--stolen")
	if c.parent.Source.Root != nil {
		newRoot, _ := s.prepareRoot(c.parent, "sealed", c.parent.rotation.TrustDomain)
		command = append(command, "--new-root", newRoot)
	}
	started, r := s.startCompromise(c.parent, command)
	if started == nil || !r.decode(&added) {
		return false
	}
	s.impair(c, nil, recoveryLag)
	c.Write("join-token", added.JoinToken)
	s.wait(s.duration(args[0]))
	if v := thief.Workloads[0].X509(); v != nil && s.workloadOn("main-pod").X509().Trusts(v.Chain) == nil {
		s.fail("rejected: thief", "a copy of %s issues under the new root", c.Name)
	}
	s.await(copied.Retire)
	return true
}
