"""The tools of the tour: scenarios, exercises, and the generated blocks of its pages."""
