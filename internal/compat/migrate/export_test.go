package migrate

// The steps of a migration, so that tests can stop after each.
var (
	Begin    = Migration.begin
	NextMove = nextMove
)
