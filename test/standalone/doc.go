// Package standalone tests the CA without any extension. Its test binary links nothing of mesh or policy.
package standalone
