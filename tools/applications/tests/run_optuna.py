"""Checks Optuna's trial numbers, which rely on READ COMMITTED and on ids that increase across nodes."""

import optuna
from common import URL, URLS, expect, run, sqlalchemy_url

run("optuna", "create-study", "--study-name", "square", "--storage", sqlalchemy_url(URL))
studies = [optuna.load_study(study_name="square", storage=sqlalchemy_url(url)) for url in URLS]
studies[0].optimize(lambda trial: trial.suggest_float("x", -1, 1) ** 2, n_trials=40, n_jobs=4)
expect(sorted(trial.number for trial in studies[0].trials), list(range(40)))
expect([studies[turn % len(studies)].ask().number for turn in range(12)], list(range(40, 52)))
