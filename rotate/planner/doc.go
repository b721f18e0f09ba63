// Package planner judges rotations without changing anything. It says whether one can start or is due, what it would
// break, and what it waits for, and it gathers the evidence for the gates. Package controller runs the rotations, and
// its package comment has the corner cases of both.
package planner
