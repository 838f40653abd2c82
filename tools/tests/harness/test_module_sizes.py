"""The sizes that tools/check prints."""

import pytest

from module_sizes import size_of, table

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(
    ("text", "code"),
    [
        ("/// A comment.\n    let a = 1  // and another\n\n", "let a = 1"),
        ("a/* one /* nested */ \n comment */b", "ab"),
        ('let url = "https://host/*"  // "', 'let url = "https://host/*"'),
        (r'"\"//" // no', r'"\"//"'),
        (r'"\(f("//", (1)))//" // no', r'"\(f("//", (1)))//"'),
        (r'#"\"// "// "# // no', r'#"\"// "// "#'),
        ('"""\n    "// text\n    """ // no', '""""// text"""'),
    ],
)
def test_only_comments_and_indentation_are_left_out(text, code):
    assert size_of(text) == len(code)


def test_a_new_and_a_removed_module_have_their_rows():
    rows = [line.split() for line in table({"Core": 1200, "New": 50}, {"Core": 1000, "Old": 70}, "0.10.0")]
    assert rows[0][-2] == "0.10.0"
    assert rows[1:] == [
        ["Core", "1,200", "1,000", "+200"],
        ["New", "50", "0", "+50"],
        ["Old", "0", "70", "-70"],
        ["all", "1,250", "1,070", "+180"],
    ]
