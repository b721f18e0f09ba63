package envoy

// This file writes the rules of policies as Envoy's RBAC filter has them: a tree of permissions (what is asked for) and one of principals (who
// asks). It has one policy for each rule, named ns[NAMESPACE]-policy[NAME]-rule[I].
//
// It refuses what Envoy cannot match as the model means it; it never leaves anything out. What an enforcer cannot see was dropped before, by
// policy.For.
