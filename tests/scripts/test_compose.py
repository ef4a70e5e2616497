"""Tests of the Compose files at the top level."""

import re
import unittest

from suites import ROOT


class ComposeTest(unittest.TestCase):
    def test_kvctl_in_a_container_has_the_addresses_of_the_nodes(self):
        for name in ("compose.yaml", "compose.keepers.yaml", "compose.peers.yaml"):
            with self.subTest(name):
                text = (ROOT / name).read_text()
                nodes = re.findall(r'--advertise, "(.+?)"', text)
                self.assertEqual(re.findall(r"KVCTL_ENDPOINTS: (.+)", text), [",".join(nodes)])
