// Package staged runs rotations. On the leader it starts those that a policy or plugged-in files call for, creates
// successors, and applies the steps that package rotate/stages decides. Any replica accepts admin commands.
//
// Every step is written to the audit log first (invariant 10).
package staged
