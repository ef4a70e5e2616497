"""The parts of `.ci/released`."""
