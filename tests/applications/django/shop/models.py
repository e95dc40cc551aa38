import uuid

from django.contrib.auth.models import User
from django.contrib.postgres.fields import ArrayField
from django.db import models
from django.db.models.functions import Lower


class Tag(models.Model):
    name = models.SlugField(unique=True)


class Product(models.Model):
    title = models.CharField(max_length=200, db_index=True, db_comment='Shown in the catalog')
    price = models.DecimalField(max_digits=10, decimal_places=2)
    stock = models.PositiveIntegerField(default=0)
    attributes = models.JSONField(default=dict)
    sizes = ArrayField(models.IntegerField(), default=list)
    tags = models.ManyToManyField(Tag, related_name='products')
    stock_value = models.GeneratedField(
        expression=models.F('price') * models.F('stock'),
        output_field=models.DecimalField(max_digits=16, decimal_places=2), db_persist=True)

    class Meta:
        constraints = [
            models.CheckConstraint(condition=models.Q(price__gte=0), name='price_not_negative'),
            models.UniqueConstraint(Lower('title'), name='title_unique'),
        ]
        indexes = [models.Index(fields=['price'], condition=models.Q(stock__gt=0), name='available_by_price')]


class Order(models.Model):
    id = models.UUIDField(primary_key=True, default=uuid.uuid4)
    customer = models.ForeignKey(User, on_delete=models.PROTECT, related_name='orders')
    address = models.GenericIPAddressField(null=True)
    placed = models.DateTimeField(auto_now_add=True)


class Line(models.Model):
    order = models.ForeignKey(Order, on_delete=models.CASCADE, related_name='lines')
    product = models.ForeignKey(Product, on_delete=models.PROTECT)
    quantity = models.BigIntegerField()

    class Meta:
        unique_together = [('order', 'product')]
