package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// adminPath is the path of the admin that every config lists.
const adminPath = "/admin/one"

// machineUID returns the UID of a machine's enrollment, or "" if it has none.
func (s *sim) machineUID(w *workload) (uid string, known bool) {
	var list struct{ Machines []struct{ Name, UID string } }
	known = s.query(w.site, &list, "machine", "list")
	for _, m := range list.Machines {
		if m.Name == w.Agent.Name {
			uid = m.UID
		}
	}
	return uid, known
}

// registrationID returns the ID of a workload's registration, or "" if it has none.
func (s *sim) registrationID(w *workload) (id string, known bool) {
	var list struct {
		Registrations []struct{ ID, SPIFFEID, Machine string }
	}
	known = s.query(w.site, &list, "registration", "list")
	for _, r := range list.Registrations {
		if r.Machine == w.Agent.Name && strings.HasSuffix(r.SPIFFEID, w.Path) {
			id = r.ID
		}
	}
	return id, known
}

// machineOf returns the workload of a machine that is in use, or nil.
func (s *sim) machineOf(name string) *workload {
	if w := s.workloadOn(name); w != nil && w.isMachine() && !w.site.gone {
		return w
	}
	return nil
}

func (s *sim) isEvicted(w *workload) effect {
	return func() (bool, bool) {
		uid, known := s.machineUID(w)
		return uid == "", known
	}
}

// enroll enrolls a machine with a new join token, registers its workload, and starts its agent.
func (s *sim) enroll(w *workload) bool {
	c := w.site
	name := w.Agent.Name
	if s.killed(w.Agent.Host) {
		return false
	}
	if uid, _ := s.machineUID(w); uid != "" {
		w.enrollment = ""
		s.change(c, s.isEvicted(w), "machine", "evict", name)
		s.run(c, "machine", "allow", name)
	}
	token := s.run(c, "join-token", "create", "--name", name)
	if token.code != exitOK {
		return false
	}
	w.enrollment = ""
	w.joined = ""
	s.await(w.Agent.Stop)
	file := w.Agent.Write("join-token", token.out)
	joined := s.runOn(w.Agent.Host, "join", "--token-file", file, "--force", "--state-dir", w.Agent.StateDir())
	if joined.code != exitOK {
		return false
	}
	s.sleep(time.Millisecond) // so that other replicas read the store
	w.enrollment, _ = s.machineUID(w)
	w.joined = w.enrollment
	w.admitted = time.Now()
	if id, known := s.registrationID(w); known && id == "" {
		s.register(w)
	} else if known {
		w.registration = id
	}
	s.start(c, w.Agent.Host)
	return true
}

// reviewEnrollment looks whether a restored state has a machine's enrollment. If it is back, the agent must return
// without any help.
func (s *sim) reviewEnrollment(w *workload) {
	switch uid, _ := s.machineUID(w); {
	case uid == "" || uid != w.joined:
		w.enrollment = ""
	case w.enrollment == "":
		w.enrollment = uid
		w.agentStarted = time.Now() // its workload has heard nothing since the eviction
		s.impair(w.site, w.Agent.Host, networkLag+restartLag)
	}
}

// evictAtRival has the rival evict the machines that it has captured. They must return after the recovery.
func (s *sim) evictAtRival(t *theft) {
	for _, w := range s.behind(t.victims) {
		if w.isMachine() && w.site == t.robbed {
			s.local(t.rival.Replicas[0], "machine", "evict", w.Agent.Name)
		}
	}
	s.wait(deliveryLag)
}

func (s *sim) isRegistered(w *workload, want bool) effect {
	return func() (bool, bool) {
		id, known := s.registrationID(w)
		return (id != "") == want, known
	}
}

func (s *sim) register(w *workload) bool {
	args := []string{
		"registration", "create", "--machine", w.Agent.Name, "--id", w.Path, "--selector", uidSelector(w.UID),
	}
	if w.program != nil {
		args = append(args, "--probe", world.ProgramPort)
	}
	r := s.change(w.site, s.isRegistered(w, true), args...)
	// A refusal may mean that an earlier deletion has failed, unless it comes from an outdated state.
	if w.registration == "" && (r.stored() || s.answersCurrent(w.site, []string{"registration", "list"})) {
		w.registration, _ = s.registrationID(w)
		w.admitted = time.Now()
	}
	return r.stored()
}

// evict takes a machine, and the command's flags.
func (s *sim) evict(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil {
		return false
	}
	revokes := slices.Contains(args, "--revoke")
	enrollment := w.enrollment
	w.enrollment = ""
	r, _ := s.revoke(w.site, s.isEvicted(w), func(other *workload) bool { return revokes && other == w },
		append([]string{"machine", "evict"}, args...)...)
	if evicted, known := s.isEvicted(w)(); known && !evicted && !r.stored() {
		w.enrollment = enrollment
	}
	return r.stored()
}

// changeRegistration takes a machine, and create, update, rekey, apply or delete.
func (s *sim) changeRegistration(args []string) bool {
	w := s.machineOf(args[0])
	if w == nil {
		return false
	}
	c := w.site
	hint := s.newName("hint")
	id, _ := s.registrationID(w)
	var r reply
	switch args[1] {
	case "create":
		return s.register(w)
	case "delete":
		w.registration = ""
		r = s.change(c, s.isRegistered(w, false), "registration", "delete", id)
	case "update":
		r = s.change(c, s.listed(c, true, hint, "registration", "list"), "registration", "update", id, "--hint", hint)
	case "rekey":
		r = s.change(c, s.listed(c, true, hint, "registration", "list"), "registration", "update", id, "--hint", hint,
			"--key-type", "p384")
	case "apply":
		probes := ""
		if w.program != nil {
			probes = fmt.Sprintf(", probes: [%q]", world.ProgramPort)
		}
		file := s.admin.Write("registrations.yaml", fmt.Sprintf(
			"{registrations: [{machine: %s, id: %s, selectors: [%q], hint: %s%s}]}",
			w.Agent.Name, w.Path, uidSelector(w.UID), hint, probes))
		r = s.change(c, s.listed(c, true, hint, "registration", "list"), "registration", "apply", "-f", file)
	}
	return r.stored()
}

// spareToken creates a join token that no machine uses. With an argument, it deletes the token again.
func (s *sim) spareToken(c *site, args []string) bool {
	name := s.newName("spare")
	r := s.change(c, s.listed(c, true, name+`"`, "join-token", "list"),
		"join-token", "create", "--name", name, "-o", "json")
	var token struct{ ID string }
	if r.decode(&token) && len(args) > 0 {
		r = s.change(c, s.listed(c, false, name+`"`, "join-token", "list"), "join-token", "delete", token.ID)
	}
	return r.stored()
}

// issueAdminCertificate issues a certificate to an admin who never uses it, so that rotations wait for it.
func (s *sim) issueAdminCertificate(c *site, _ []string) bool {
	return s.run(c, "admin-cert", "create", adminPath, "--write", s.admin.Path(s.newName("admin"))).stored()
}
