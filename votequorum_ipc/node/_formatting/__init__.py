"""Formats results for the commands and for `serialize`.

- `json_values` converts statuses, overviews and links to JSON values.
- `notices` describes each change as text and as JSON.
"""
