package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// AbsentMachine is an enrolled machine that is connected to no replica.
type AbsentMachine struct {
	Name           string    `json:"name"`
	LastSeen       time.Time `json:"lastSeen"`
	Transient      bool      `json:"transient,omitempty"` // it is declared to come and go
	MissedRecovery bool      `json:"missedRecovery,omitempty"`
}

// String returns the name and the last contact.
func (m AbsentMachine) String() string { return m.Name + ", last seen " + text.Time(m.LastSeen) }

// assessMachines compares the enrolled machines with the connected ones.
func (in *Installation) assessMachines(answers []*Answer) {
	answers = collect.Filter(answers, func(a *Answer) bool { return a.Agents.GetMachines() != nil })
	if len(answers) == 0 {
		return
	}
	in.judgeCopies(answers)
	survey := answers[0].Agents.GetMachines()
	now := answers[0].State.Time
	absent := unconnectedEverywhere(answers, now)
	complete := len(answers) == len(in.Replicas)
	enrolled := int(survey.GetEnrolled())
	in.count(Machines, enrolled-len(absent), enrolled)
	// With machines.purgeAfter, machines are expected to come and go. But if the whole fleet is absent, it is more
	// likely to be cut off than to be gone. A purge makes the same exception.
	cutOff := complete && enrolled > 1 && len(absent) == enrolled
	limit, limited := absenceLimit(answers, complete)
	var missed, gone, unsettled []AbsentMachine
	for _, m := range absent {
		m.Transient = m.Transient || (survey.GetPurged() && !cutOff)
		overdue := limited && now.Sub(m.LastSeen) >= limit
		switch {
		case m.MissedRecovery:
			missed = append(missed, m)
		case in.Roster.Refuses("machine " + m.Name): // the finding agent.unsupported names it
		case m.Transient: // its absence is normal
		case overdue:
			gone = append(gone, m)
		default:
			unsettled = append(unsettled, m)
		}
		if complete || overdue || m.MissedRecovery {
			in.AbsentMachines = append(in.AbsentMachines, m)
		}
	}
	share := func(some []AbsentMachine) string {
		return fmt.Sprintf("%d of %s", len(some), text.Count(enrolled, "machine"))
	}
	if len(missed) > 0 {
		in.Findings = append(in.Findings, health.Found("recovery.absent-machines", health.Warning, share(missed),
			"did not reach the CA since its recovery: %s", someMachines(missed)))
	}
	if len(gone) > 0 {
		in.Findings = append(in.Findings, health.Found("machine.absent", health.Warning, share(gone),
			"cannot renew, for lack of a connection to any replica: %s", someMachines(gone)))
	}
	if len(unsettled) > 0 && complete {
		in.unknown("%s not connected, and may be starting: %s", share(unsettled), someMachines(unsettled))
	} else if len(unsettled) > 0 {
		in.unknown("%s not seen at the replicas that reported theirs", share(unsettled))
	}
}

// judgeCopies reports the enrollments that are in use at several replicas. A replica itself reports the copies among
// its own agents, so the hosts of an answer are recorded only after it has been checked.
func (in *Installation) judgeCopies(answers []*Answer) {
	var copies []string
	hosts := map[string]string{}
	for _, a := range answers {
		for _, x := range a.Agents.GetAgents() {
			if host, seen := hosts[x.GetLastingEnrollment()]; seen && x.GetLastingEnrollment() != "" {
				copies = append(copies, fmt.Sprintf("%s at %s and %s", x.GetName(), host, x.GetHost()))
			}
		}
		for _, x := range a.Agents.GetAgents() {
			hosts[x.GetLastingEnrollment()] = x.GetHost()
		}
	}
	if len(copies) > 0 {
		in.Findings = append(in.Findings, health.Found("machine.copied", health.Warning, "some enrollments",
			"are used by two agents at different replicas: %s", some(copies)))
	}
}

// unconnectedEverywhere returns the machines that every answer lists as unconnected, sorted by name. Each has the
// latest contact that any replica knows.
func unconnectedEverywhere(answers []*Answer, now time.Time) (all []AbsentMachine) {
	type tally struct {
		answers, missed int   // the answers that list the machine, and those with MissedRecovery
		unseen          int64 // the shortest time since a contact, in seconds
	}
	tallies := map[string]tally{}
	for i, a := range answers {
		for _, m := range a.Agents.GetMachines().GetUnconnected() {
			t := tallies[m.GetName()]
			if t.answers != i { // an earlier answer does not list it
				continue
			}
			t.answers++
			if i == 0 || m.GetUnseenSeconds() < t.unseen {
				t.unseen = m.GetUnseenSeconds()
			}
			if m.GetMissedRecovery() {
				t.missed++
			}
			tallies[m.GetName()] = t
			if t.answers == len(answers) {
				all = append(all, AbsentMachine{
					Name: m.GetName(), LastSeen: time.Unix(now.Unix()-t.unseen, 0).UTC(), Transient: m.GetExpires(),
					MissedRecovery: t.missed == len(answers),
				})
			}
		}
	}
	slices.SortFunc(all, func(a, b AbsentMachine) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// absenceLimit returns how old a machine's last contact must be to prove it absent. ok is false if no age proves that.
//
// The grace period is enough if every replica has answered, and has run for that long. The contacts of any other
// replica are known only from the store, so the store's lag is added. That needs contacts to be stored, and one replica
// that has run for the grace period.
func absenceLimit(answers []*Answer, complete bool) (_ time.Duration, ok bool) {
	survey := answers[0].Agents.GetMachines()
	settled := 0
	grace := survey.GetGrace().AsDuration()
	for _, a := range answers {
		if s := a.State; s.Started != nil && s.Time.Sub(*s.Started) >= grace {
			settled++
		}
	}
	if complete && settled == len(answers) {
		return grace, true
	}
	return grace + survey.GetLag().AsDuration(), settled > 0 && survey.GetLag() != nil
}

func someMachines(all []AbsentMachine) string {
	names := collect.Map(all[:min(len(all), maxNamed)], AbsentMachine.String)
	if len(all) > maxNamed {
		return fmt.Sprintf("%s; and %d more, which `chancery status --verbose` lists", some(names), len(all)-maxNamed)
	}
	return some(names)
}
