// Package background tests steps.sh, with which scripts/test.sh runs steps in the background.
package background
