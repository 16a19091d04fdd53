package plainfile

import "testing"

// UseService makes id the user and the group keyquorum, until the test ends.
func UseService(t *testing.T, id int) {
	t.Helper()
	users, groups := userName, groupName
	t.Cleanup(func() { userName, groupName = users, groups })
	userName = func(asked int) string { return map[int]string{id: "keyquorum"}[asked] }
	groupName = userName
}

// AdviceFor is OwnerAdvice for a process of the user self.
func AdviceFor(path string, owner, self int) string { return ownerAdvice(path, owner, self) }
